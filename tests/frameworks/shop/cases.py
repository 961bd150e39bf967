"""Django's test runner runs these against a cluster."""

import asyncio
import pickle
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest
from django.db import transaction
from django.tasks import default_task_backend, exceptions, task
from django.test import TransactionTestCase
from django.utils import timezone

from shop import tasks
from shop.models import Note
from titan.integrations.django import TitanBackend
from titan.sdk import CallFailed, TitanClient, TitanJob
from titan.testing import local_calls

client = TitanClient()


def finished(result):
    client.runs.wait(result.id, timeout=120)
    result.refresh()
    return result


class Cases(TransactionTestCase):
    def test_a_result_has_its_task_arguments_and_times(self):
        for text in ("tea", "ü" * 300_000):
            enqueued = tasks.echo.using(priority=-7).enqueue((1, text), by={2: None})
            assert (enqueued.status, enqueued.attempts) == ("READY", 0)
            result = tasks.echo.get_result(finished(enqueued).id)
            assert result == enqueued
            assert result.return_value == [[[1, text]], {"by": {"2": None}}]
            assert [result.args, result.kwargs] == result.return_value
            assert (result.task.priority, result.attempts, result.errors) == (-7, 1, [])
            assert result.started_at == result.last_attempted_at <= result.finished_at
        assert pickle.loads(pickle.dumps(result.task)) == result.task
        assert client.runs.graph(result.id).jobs[0].fields.priority == -6

    def test_a_failure_has_its_class_sends_signals_and_can_be_repaired(self):
        result = finished(tasks.reserve.enqueue())
        (error,) = result.errors
        assert (result.status, error.exception_class) == ("FAILED", tasks.OutOfStock)
        assert "no tea" in error.traceback
        Path("stock.txt").write_text("tea")
        subprocess.run(
            [sys.executable, "-m", "titan", "rerun", result.id, "--code", "."], check=True
        )
        assert finished(result).return_value is None
        texts = sorted(Note.objects.values_list("text", flat=True))
        assert texts == ["FAILED", "READY", "RUNNING", "RUNNING", "SUCCESSFUL"]

    def test_a_crash_and_a_result_that_is_no_json_fail(self):
        for failing, kind in ((tasks.unserializable, TypeError), (tasks.crash, CallFailed)):
            assert [one.exception_class for one in finished(failing.enqueue()).errors] == [kind]

    def test_a_retry_is_the_second_attempt(self):
        result = finished(tasks.second_try.enqueue())
        assert result.return_value == [2, result.id, "RUNNING"]
        assert (result.attempts, len(result.errors)) == (2, 1)

    def test_a_deferred_task_waits_and_can_be_cancelled(self):
        now = timezone.now()
        past, soon, late = (
            tasks.echo.using(run_after=now + timedelta(seconds=seconds)).enqueue()
            for seconds in (-5, 2, 90 * 86_400)
        )
        assert finished(past).status == "SUCCESSFUL"
        assert finished(soon).started_at >= soon.task.run_after - timedelta(milliseconds=1)
        assert tasks.echo.get_result(late.id) == late
        client.runs.cancel(late.id)
        assert (finished(late).status, late.attempts, len(late.errors)) == ("FAILED", 0, 1)

    async def test_an_async_task_uses_the_database(self):
        result = await tasks.write.aenqueue("hello")
        await asyncio.to_thread(client.runs.wait, result.id, timeout=120)
        await result.arefresh()
        assert (await Note.objects.aget(pk=result.return_value)).text == "hello"

    def test_a_queue_has_its_options_and_a_task_can_enqueue(self):
        result = finished(tasks.hand_on.enqueue())
        run = client.runs.get(result.id)
        assert (run.name, run.labels.pop("queue")) == ("shop.tasks.hand_on", "mail")
        assert sorted(run.labels) == ["titan/application", "titan/project"]
        assert finished(tasks.echo.get_result(result.return_value)).return_value == [["shop"], {}]

    def test_the_next_task_in_a_process_gets_a_new_connection(self):
        first = finished(tasks.lose_connection.enqueue()).return_value
        assert finished(tasks.write.enqueue("between")).status == "SUCCESSFUL"
        assert finished(tasks.lose_connection.enqueue()).return_value == first

    def test_a_database_inside_the_project_is_refused(self):
        backend = TitanBackend("default", {"OPTIONS": {"env": {"SHOP_DATABASE": "db.sqlite3"}}})
        (error,) = finished(backend.enqueue(tasks.write, ["lost"], {})).errors
        assert error.exception_class is exceptions.InvalidTaskBackend
        assert finished(backend.enqueue(tasks.echo, [], {})).status == "SUCCESSFUL"

    def test_other_ids_have_no_result(self):
        other = client.runs.submit("other", [TitanJob("a", command="true")]).id
        for result_id in ("", "123", "r-" + "0" * 20, other):
            with pytest.raises(exceptions.TaskResultDoesNotExist):
                default_task_backend.get_result(result_id)
        with pytest.raises(exceptions.TaskResultMismatch):
            tasks.write.get_result(finished(tasks.echo.enqueue()).id)

    def test_what_no_worker_could_run_is_refused(self):
        with pytest.raises(TypeError):
            tasks.echo.enqueue(timezone.now())
        with pytest.raises(exceptions.InvalidTask):
            task(finished).enqueue()
        for options in (
            {"retrys": 1},
            {"priority": 1},
            {"submit_timeout": 0},
            {"queues": {"unknown": {}}},
            {"queues": ["default"]},
            {"tasks": {"shop.tasks.unknown": {}}},
        ):
            problems = TitanBackend("default", {"OPTIONS": options}).check()
            assert [one.id for one in problems] == ["titan.E001"]

    def test_a_unit_test_runs_tasks_in_its_own_transaction(self):
        with transaction.atomic(), local_calls() as calls:
            tasks.write.enqueue("local")
            calls.run()
            assert Note.objects.get().text == "local"
