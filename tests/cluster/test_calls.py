"""Remote exceptions, async tasks, streams, idempotency keys and the executor, with real processes."""

from __future__ import annotations

import contextlib
import functools
import importlib
import json
import pickle
import subprocess
import sys
import threading
import traceback
from collections.abc import Iterator
from concurrent.futures import BrokenExecutor
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from tests.cluster import forks
from tests.cluster.cluster import Member
from titan.api import submission
from titan.api.runs import SubmitRun
from titan.cli import local
from titan.errors import Conflict, ConnectionLost, TimedOut
from titan.integrations.futures import TitanExecutor
from titan.sdk import CallFailed, OpenRun, TitanClient, TitanJob, pipeline, task
from titan.sdk.open_runs import sender
from titan.sdk.session import Session
from titan.testing.cluster import SharedCluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]


@pytest.fixture(scope="module")
def shared() -> Iterator[SharedCluster]:
    shared = SharedCluster()
    with mock.patch.object(local.Member, "start", Member.start), shared.isolated():
        pass  # it has started, as forks
    yield shared
    shared.stop()


@pytest.fixture(scope="module")
def client(shared: SharedCluster) -> Iterator[TitanClient]:
    with shared.isolated() as cluster:
        yield cluster.client


def get(shared: SharedCluster, path: str) -> str:
    assert shared._cluster is not None
    with contextlib.closing(HTTPConnection(shared._cluster.masters[0].http, timeout=30)) as http:
        http.request("GET", path)
        return http.getresponse().read().decode()


@pytest.fixture(scope="module")
def calls() -> Iterator[Any]:
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(Path(__file__).with_name("call_project"))
        yield importlib.import_module("remote_calls")
    del sys.modules["remote_calls"]


def test_a_remote_exception_keeps_its_type_and_is_still_call_failed(client, calls) -> None:
    call = client.submit(calls.fail, "own")
    with pytest.raises(calls.Refused) as caught:
        call.result()
    for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
        assert isinstance(error, CallFailed)
        assert (error.args, error.status, error.state) == (("refused it",), 403, "FAILED")
        assert type(error.exception) is calls.Refused
    assert "in refuse\n" in "".join(traceback.format_exception(caught.value))
    assert call.status() == "FAILED"


def test_remote_exceptions_are_not_taken_for_local_ones(client, calls) -> None:
    with pytest.raises(TimeoutError, match="slow"):
        client.map(calls.fail, ["timeout"], timeout=60)
    (stop,) = client.map(calls.fail, ["stop"], return_exceptions=True)
    assert type(stop) is CallFailed
    assert type(stop.exception) is StopIteration


def test_an_exception_passes_through_a_parent_task(client, calls) -> None:
    with pytest.raises(KeyError) as caught:
        client.submit(calls.nested).result()
    assert caught.value.args == ("k",)


def test_an_exception_keeps_its_class_and_loses_its_secret(client, calls) -> None:
    client.secrets.set("API_KEY", "hunter2-hunter2")
    with pytest.raises(CallFailed, match=r"KeyError: '\*\*\*'") as caught:
        client.submit(calls.leak).result()
    assert (type(caught.value.exception), caught.value.exception.args) == (KeyError, ("*" * 15,))


def test_an_async_task_returns_its_value(client, calls) -> None:
    assert client.map(calls.later, [1, 2]) == [calls.Point(1), calls.Point(2)]


def test_items_arrive_while_the_generator_runs_and_are_its_result(client, calls) -> None:
    with pipeline("points") as graph:
        node = calls.points("go")
        summed = calls.total(node)
    run = graph.submit(client)
    items = client.stream(run, node)
    assert next(items) == calls.Point(1)
    with pytest.raises(TimedOut):
        list(client.stream(run, node, timeout=0.05))
    client.store.set("go", "1")
    assert list(items) == [calls.Point(2)]
    assert list(client.stream(run, node)) == run.result(node) == [calls.Point(1), calls.Point(2)]
    assert run.result(summed) == 3


def test_items_before_a_failure_arrive_before_it(client, calls) -> None:
    call = client.submit(calls.large_then_broken)
    assert call.wait() == "FAILED"
    items = call.stream()
    assert [next(items), next(items)] == [b"x" * 200_000, b"y"]
    with pytest.raises(KeyError):
        next(items)


def test_a_retry_continues_a_stream_only_if_it_repeats_it(client, calls) -> None:
    same = client.submit(calls.retried, "retry", True).stream()
    other = client.submit(calls.retried, "retry", False).stream()
    assert (next(same), next(other)) == (0, 1)
    client.store.set("retry", "1")
    assert list(same) == [5]
    with pytest.raises(Conflict, match="did not repeat"):
        next(other)


def test_as_completed_yields_calls_in_the_order_in_which_they_finish(client, calls) -> None:
    slow, quick = client.submit(calls.blocked, "slow"), client.submit(calls.fail, "key")
    finished = client.as_completed([slow, quick])
    assert next(finished) is quick
    with pytest.raises(TimedOut):
        next(client.as_completed([slow], timeout=0.05))
    client.store.set("slow", "1")
    assert list(finished) == [slow]


def test_an_idempotency_key_names_one_submission(client, calls) -> None:
    keyed = calls.later.options(idempotency_key="call")
    first, again = client.submit(keyed, 1), client.submit(keyed, 1)
    assert (again.id, again.result()) == (first.id, calls.Point(1))
    with pytest.raises(Conflict, match="other jobs or arguments"):
        client.submit(keyed, 2)
    job = TitanJob("a", command=["true"])
    runs = [client.runs.submit_job(job, idempotency_key=key) for key in ("a", "a", "b")]
    assert runs[0] == runs[1] != runs[2]


def test_an_executors_calls_share_a_run_that_finishes_once(client, calls) -> None:
    with TitanExecutor(client=client, project=Path(calls.__file__).parent) as executor:
        assert executor.submit(calls.square, 3).result() == 9
        (run,) = executor.run_ids
        assert (client.runs.get(run).over, client.runs.get(run).is_open) == (False, True)
        assert list(executor.map(lambda x: -x, range(5), chunksize=2)) == [0, -1, -2, -3, -4]
        assert executor.submit(bytes, 100_000).result() == bytes(100_000)
        error = executor.submit(calls.refuse).exception()
        assert (type(error), str(error), error.status) == (calls.Refused, "refused it", 403)
        assert isinstance(executor.submit(id, threading.Lock()).exception(), TypeError)
    assert executor.run_ids == [run]
    view = client.runs.get(run)
    assert (view.over, view.idle_ms, view.jobs) == (True, 0, {"COMPLETED": 5, "FAILED": 1})


def test_a_full_run_is_followed_by_another(client, calls, monkeypatch) -> None:
    monkeypatch.setattr(sender, "OPEN_RUN_JOBS_MAX", 2)
    with TitanExecutor(2, client=client) as executor:
        assert list(executor.map(calls.square, range(6))) == [0, 1, 4, 9, 16, 25]
    assert len(executor.run_ids) > 1
    assert all(client.runs.get(run).over for run in executor.run_ids)


def test_terminating_cancels_sent_and_queued_calls(client, calls) -> None:
    executor = TitanExecutor(2, client=client)
    sent = executor.submit(calls.wait_for, "never")
    executor.submit(calls.square, 1).result()
    more = [executor.submit(calls.wait_for, "never") for _ in range(2)]
    executor.terminate_workers()
    assert sent.exception().state == "CANCELLED"
    assert more[1].cancelled()
    assert client.runs.get(executor.run_ids[0]).state == "CANCELLED"


def test_an_executor_in_a_retried_task_reuses_its_calls(client, calls) -> None:
    call = client.submit(calls.with_executor)
    assert call.result() == 14
    assert sorted(job.attempts for job in call.run.jobs()) == [1, 1, 1, 1, 2]


def test_open_runs_and_streams_are_in_http_metrics_and_the_cli(shared, client, calls) -> None:
    with OpenRun("shown", client=client) as opened:
        opened.submit(calls.later, 1).result()
        opened.submit(calls.rows, "shown")
        (run,) = opened.run_ids
        opened.submit(calls.later, 1).result()  # calls are sent in order
        command = [forks.program(), "output", run, "rows-2", "--stream"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as cli:
            try:
                assert cli.stdout.readline() == '{"x": 1}\n'
                path = f"/api/v1/runs/{run}/jobs/rows-2/items?namespace={client.namespace}"
                page, metrics = json.loads(get(shared, path)), get(shared, "/metrics")
                assert client.jobs.get("rows-2", run=run).stream_batches == 1
            finally:
                client.store.set("shown", "1")
            assert (cli.stdout.read(), cli.wait()) == ('{"x": 2}\n', 0)
    assert ([*map(json.loads, page["items"])], page["next"], page["over"]) == ([{"x": 1}], 1, False)
    assert {"titan_runs_open 1", "titan_streams 1"} <= set(metrics.splitlines())
    assert not client.runs.get(run).is_open


def test_a_key_covers_map_and_an_explicit_scheduled_time(client, calls, tmp_path, caplog) -> None:
    for _ in range(2):
        assert client.map(calls.later, [1], idempotency_key="map") == [calls.Point(1)]
    with pytest.raises(Conflict):
        client.map(calls.later, [1, 2], idempotency_key="map")

    file = tmp_path / "daily.yaml"
    file.write_text(
        "name: daily\nschedule: '0 0 * * *'\n"
        "jobs:\n  - id: a\n    command: echo ${{ params.scheduled_time_ms }}\n"
    )
    submit = functools.partial(client.runs.submit_yaml, file)
    first = submit(idempotency_key="now")
    assert submit(idempotency_key="now") == first
    assert not caplog.text
    (tmp_path / "data.csv").write_text("1")
    assert submit(idempotency_key="now") == first
    assert "had other files" in caplog.text
    with pytest.raises(Conflict):
        submit(idempotency_key="now", no_cache=True)
    file.write_text(
        file.read_text() + "parameters:\n  scheduled_time_ms: {type: int, default: 0}\n"
    )
    submit(idempotency_key="day", parameters={"scheduled_time_ms": 1})
    with pytest.raises(Conflict):
        submit(idempotency_key="day", parameters={"scheduled_time_ms": 2})


def test_a_key_never_mixes_in_the_parts_of_an_interrupted_submission(
    client, calls, monkeypatch
) -> None:
    write = Session.write

    async def interrupted(self: Session, command: Any, **how: Any) -> Any:
        if isinstance(command, SubmitRun):
            assert command.parts
            raise ConnectionLost("interrupted")
        return await write(self, command, **how)

    monkeypatch.setattr(submission, "STAGE_JOBS_MAX", 2)
    with monkeypatch.context() as patch:
        patch.setattr(Session, "write", interrupted)
        with pytest.raises(ConnectionLost):
            client.map(calls.later, [7, 8, 9], idempotency_key="parts")
    assert [one.x for one in client.map(calls.later, [1, 2, 3], idempotency_key="parts")] == [
        1,
        2,
        3,
    ]


def test_closures_with_one_name_and_other_setups_share_no_process(client, calls) -> None:
    def model(name: str) -> Any:
        options = {"serializer": "cloudpickle", "setup": functools.partial(calls.load, name)}
        return task(**options)(calls.loaded)

    found = [client.submit(model(name)).result() for name in "aba"]
    assert found == [("a", 1), ("b", 1), ("a", 1)]


def test_each_executor_runs_its_own_initializer(client, calls) -> None:
    with TitanExecutor(1, client=client, initializer=calls.load, initargs=["a"]) as executor:
        assert [executor.submit(calls.loaded).result() for _ in range(2)] == [("a", 1)] * 2
        assert isinstance(executor.submit(calls.later, 1).exception(), TypeError)
    with TitanExecutor(client=client, initializer=calls.refuse) as executor:
        assert isinstance(executor.submit(calls.loaded).exception(), calls.Refused)


def test_a_script_sees_its_initializers_globals_and_ctrl_c_cancels_calls(client, calls) -> None:
    script = Path(calls.__file__).with_name("initialized.py")
    done = subprocess.run(
        [sys.executable, script], cwd=script.parent, capture_output=True, text=True, check=False
    )
    expected = "[(101, 1), (111, 1), (121, 1), (131, 1)]\nCANCELLED True\n"
    assert (done.stdout, done.stderr) == (expected, "")


def test_calls_keep_their_task_and_their_own_job(client, calls) -> None:
    with TitanExecutor(client=client) as executor:
        first = executor.submit(calls.later.options(id="later-2"), 1)
        second = executor.submit(calls.later, 2)
        assert (first.result(30), second.result(30)) == (calls.Point(1), calls.Point(2))
        bound = functools.partial(calls.later.options(id="bound"), 3)
        assert executor.submit(bound).result() == calls.Point(3)
    assert client.jobs.get("bound-3", run=executor.run_ids[0]).state == "COMPLETED"


def test_no_future_hangs_when_a_callback_stops_the_sending_thread(client, calls) -> None:
    executor = TitanExecutor(1, client=client)
    executor.submit(calls.wait_for, "exit").add_done_callback(lambda _: sys.exit())
    queued = executor.submit(calls.square, 2)
    client.store.set("exit", "1")
    assert isinstance(queued.exception(30), BrokenExecutor)
    executor.shutdown()
