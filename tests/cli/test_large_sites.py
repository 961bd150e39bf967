"""The CLI searches long lists, syncs many files, and explains why an overloaded cluster has no status."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest import mock

import pytest

from titan.api.attention import AttentionKind
from titan.api.operations.lists import containing, matching
from titan.cli import ask
from titan.cli.monitor.jobs import _overview, _read_overview
from titan.cli.saved.sync import _upload
from titan.errors import TimedOut
from titan.wire.messages import ClusterInfo, MasterInfo


def test_a_search_ignores_case_and_precedes_the_limit() -> None:
    rows = [SimpleNamespace(name=name) for name in ("etl", "eu-Sales", "sales")]
    assert matching(rows, containing("SALES"), limit=1) == [rows[1]]


def hint_after_timeout(client: mock.AsyncMock) -> str:
    client.runs.list.side_effect = TimedOut()
    with pytest.raises(TimedOut) as raised:
        asyncio.run(_read_overview(client))
    return raised.value.hint


def test_status_keeps_the_leaders_report_when_lists_time_out() -> None:
    client = mock.AsyncMock()
    item = SimpleNamespace(kind=AttentionKind.MASTER, subject="m1", cause="overloaded")
    client.get_attention.return_value = SimpleNamespace(items=[item])
    assert hint_after_timeout(client) == "m1: overloaded"


@pytest.mark.parametrize("listens", [True, False])
def test_status_suggests_overload_only_if_a_master_listens(listens: bool, monkeypatch) -> None:
    monkeypatch.setattr(ask, "anyone_listens", mock.AsyncMock(return_value=listens))
    client = mock.AsyncMock()
    client.get_attention.side_effect = TimedOut()
    assert ("overloaded" in hint_after_timeout(client)) == listens


def test_a_sync_uploads_a_shared_project_first_and_the_other_files_together() -> None:
    active, counts = set(), []

    @asynccontextmanager
    async def bundled(loaded):
        yield "project", ""
        active.add(loaded)
        await asyncio.sleep(0)
        counts.append(len(active))
        active.remove(loaded)

    files = [mock.Mock(save=SimpleNamespace(bundle="project")) for _ in range(20)]
    client = mock.Mock()
    client._session.submitter.bundled = bundled
    asyncio.run(_upload(client, files))
    assert (counts[0], max(counts), len(counts)) == (1, 8, 20)


@pytest.mark.parametrize(("listed", "mentions"), [("m2:1", 0), ("other", 1)])
def test_status_names_a_silent_master_that_the_leader_does_not_list(
    listed: str, mentions: int, monkeypatch, capsys
) -> None:
    masters = MasterInfo(id="a", address="m1:1", role="leader"), MasterInfo(id="", address="m2:1")
    cluster = ClusterInfo(cluster_id="c", leader="m1:1", masters=masters)
    attention = SimpleNamespace(items=[SimpleNamespace(subject=listed)])
    monkeypatch.setattr(ask, "run", lambda _: (attention, cluster, [], [], [], mock.Mock()))
    monkeypatch.setattr("titan.cli.monitor.jobs.print_attention", mock.Mock())
    _overview()
    first, _, rest = capsys.readouterr().out.partition("\n")
    assert (first.split()[1], rest.count("m2")) == ("m1:1,m2:1:", mentions)
