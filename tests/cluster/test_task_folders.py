"""Calls that are submitted inside a task get its folder as it is then."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from titan.sdk import TitanClient

pytestmark = pytest.mark.cluster

TASKS = """
import os
import tempfile
from pathlib import Path
from unittest import mock

from titan.integrations.futures import TitanExecutor
from titan.sdk import current, task
from titan.sdk.task.context import identity

def texts():
    return {str(one): one.read_text() for one in Path().rglob("*.txt")}

@task(retries=0)
def read():
    return texts()

@task(retries=0)
def edit():
    client, seen = current().client, []
    with TitanExecutor() as executor:
        Path("config.txt").write_text("1")
        Path("ignored.txt").write_text("scratch")
        queued = executor.submit(texts)
        Path("config.txt").write_text("2")
        Path("old.txt").rename("new.txt")
        return [queued.result(), client.submit(read).result()]

@task(retries=1, retry_backoff="1ms")
def retried():
    client, number = current().client, identity().number
    Path("config.txt").write_text("same")
    first = client.submit(read)
    Path("config.txt").write_text(str(number))
    seen = client.submit(read).result()["config.txt"]
    assert number == 2
    return first.result()["config.txt"], seen

@task(retries=0)
def download():
    Path("config.txt").write_text("1")
    Path("old.txt").write_text("new rows")
    Path("large.txt").write_text("x" * 200_000)
    with mock.patch("titan.project.bundle.BUNDLE_UNPACKED_BYTES_MAX", 100_000):
        return current().client.submit(read).result()

@task(retries=0, keep_warm=60, secrets=["FOLDER_KEY"])
def log_in():
    Path("key.txt").write_text(os.environ["FOLDER_KEY"])
    Path("config.txt").write_text("1")
    return current().client.submit(read).result()
"""


@pytest.fixture
def tasks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    (tmp_path / "folder_tasks.py").write_text(TASKS)
    (tmp_path / ".titanignore").write_text("ignored.txt\n")
    (tmp_path / "old.txt").write_text("rows")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    yield importlib.import_module("folder_tasks")
    del sys.modules["folder_tasks"]


def test_calls_get_the_changes_of_their_task_but_not_of_its_setup(shared: Any, tasks: Any) -> None:
    with TitanClient(shared.addresses) as client:
        assert client.submit(tasks.edit.options(setup="touch made.txt")).result() == [
            {"config.txt": "1", "old.txt": "rows"},
            {"config.txt": "2", "new.txt": "rows"},
        ]


@pytest.mark.parametrize("isolated", [False, True])
def test_a_retry_reuses_only_calls_that_got_the_same_files(
    shared: Any, tasks: Any, isolated: bool
) -> None:
    with TitanClient(shared.addresses) as client:
        call = client.submit(tasks.retried.options(isolated=isolated))
        assert call.result() == ("same", "2")
        assert len(client.jobs.list(call.id)) == 4


def test_a_task_with_scratch_files_above_the_limit_can_submit(shared: Any, tasks: Any) -> None:
    with TitanClient(shared.addresses) as client:
        call = client.submit(tasks.download)
        assert call.result() == {"old.txt": "new rows"}
        assert "large.txt" in client.jobs.logs(call.id, call.node.id)


def test_a_file_with_a_secret_is_not_uploaded(shared: Any, tasks: Any) -> None:
    with TitanClient(shared.addresses) as client:
        client.secrets.set("FOLDER_KEY", "a secret of some length")
        call = client.submit(tasks.log_in)
        assert call.result() == {"config.txt": "1", "old.txt": "rows"}
        assert "key.txt" in client.jobs.logs(call.id, call.node.id)
