"""pytest-django runs these in their order, without a cluster."""

import asyncio

import pytest
from django.tasks import exceptions

from shop import tasks
from shop.models import Note
from titan.integrations.django import TitanBackend


def test_a_task_uses_the_database_of_its_test(titan_calls, db, django_assert_num_queries):
    tasks.write.enqueue("local")
    with django_assert_num_queries(2):
        assert not Note.objects.exists()
        titan_calls.run()
    assert Note.objects.get().text == "local"


def test_a_failure_is_in_the_result(titan_calls, db):
    result = tasks.reserve.enqueue()
    with pytest.raises(tasks.OutOfStock):
        titan_calls.run()
    result.refresh()
    assert result.status == "FAILED"
    assert [one.exception_class for one in result.errors] == [tasks.OutOfStock]


def test_a_later_task_needs_no_access_to_the_database(titan_calls):
    result = tasks.own_id.enqueue()
    titan_calls.run()
    assert titan_calls[0].result() == result.id


def test_a_call_has_the_arguments_of_its_task(titan_calls):
    tasks.echo.enqueue(1, by=(2,))
    [call] = titan_calls
    assert (call.name, call.args, call.kwargs) == ("shop.tasks.echo", (1,), {"by": [2]})


def test_a_result_follows_its_call(titan_calls):
    result, cancelled = tasks.echo.enqueue(1), tasks.echo.enqueue(2)
    result.refresh()
    assert (result.status, result.attempts) == ("READY", 0)
    titan_calls[1].cancel()
    titan_calls.run()
    asyncio.run(result.arefresh())
    assert (result.return_value, result.attempts, result.errors) == ([[1], {}], 1, [])
    assert result.enqueued_at <= result.started_at <= result.finished_at
    assert tasks.echo.get_result(cancelled.id).status == "FAILED"
    with pytest.raises(exceptions.TaskResultDoesNotExist):
        tasks.echo.get_result("r-" + "0" * 20)


def test_the_check_names_each_bad_option_once():
    options = {"purge": 1, "max_attempts": 2, "queues": {"default": {"priority": 1}}}
    problems = TitanBackend("default", {"OPTIONS": options}).check()
    for name, problem in zip(("purge", "max_attempts", "priority"), problems, strict=True):
        assert name in problem.msg
        assert "run_enqueued" not in problem.msg
