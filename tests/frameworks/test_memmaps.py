"""Calls get copies of arrays, so a write that is meant to reach a file fails."""

from __future__ import annotations

import operator
from pathlib import Path

import joblib
import numpy as np
import pytest

import titan.integrations.joblib  # noqa: F401 - registers the back end
from tests.cluster.cluster import Cluster
from titan.integrations.futures import TitanExecutor

pytestmark = pytest.mark.cluster


def test_a_writable_memmap_can_be_read_and_not_written(
    shared: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    (project := tmp_path / "project").mkdir()
    out = np.memmap(tmp_path / "out", mode="w+", shape=100_000)
    out[1] = 7
    with TitanExecutor(project=project, initializer=np.sum, initargs=[out]) as executor:
        for value in (out, out[1:], np.asarray(out)):
            assert executor.submit(np.sum, value).result() == 7
            assert type(executor.submit(operator.setitem, value, 0, 1).exception()) is ValueError
        for value in (np.memmap(tmp_path / "out", mode="c"), out.copy(), out + 1):
            executor.submit(operator.setitem, value, 0, 1).result()
    with TitanExecutor(project=project, initializer=np.copyto, initargs=[out, 1]) as executor:
        assert type(executor.submit(int).exception()) is ValueError
    with joblib.parallel_config("titan", project=project), pytest.raises(ValueError, match="read-"):
        joblib.Parallel(n_jobs=2)(joblib.delayed(out.fill)(1) for _ in range(3))
