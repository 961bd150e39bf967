"""Calls get copies of arrays, so one that is meant to be written to a file is refused."""

from __future__ import annotations

from pathlib import Path

import joblib
import numpy as np
import pytest

import titan.integrations.joblib  # noqa: F401 - registers the back end
from titan.integrations.futures import TitanExecutor, refuse_writable_memmaps


def test_only_a_writable_memmap_is_refused(tmp_path: Path) -> None:
    out = np.memmap(tmp_path / "out", mode="w+", shape=4)
    with TitanExecutor() as executor:
        for value in (out, out[1:], np.asarray(out), {"parts": [out]}):
            assert isinstance(executor.submit(len, value).exception(), TypeError)
    with joblib.parallel_config("titan"), pytest.raises(TypeError, match="memmap"):
        joblib.Parallel(n_jobs=2)(joblib.delayed(len)(out) for _ in range(3))
    readers = [np.memmap(tmp_path / "out", mode=mode) for mode in ("r", "c")]
    refuse_writable_memmaps([*readers, out.copy(), out + 1, np.zeros(2)])
