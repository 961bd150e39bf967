"""What the tests of adapters share."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.cluster import Cluster
from titan.sdk import TitanClient


@pytest.fixture
def client(shared: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[TitanClient]:
    """A client of the shared cluster, which adapters also find by themselves."""
    monkeypatch.setenv("TITAN_MASTERS", ",".join(shared.addresses))
    with TitanClient() as made:
        yield made
