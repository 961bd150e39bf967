import os
import time
from pathlib import Path

from django.db import connection
from django.dispatch import receiver
from django.tasks import signals, task

from shop.models import Note


class OutOfStock(Exception):
    pass


@receiver([signals.task_enqueued, signals.task_started, signals.task_finished])
def note_signal(task_result, **_):
    if task_result.task.name == "reserve":
        Note.objects.create(text=task_result.status)


@task
def echo(*args, **kwargs):
    return args, kwargs


@task
def reserve():
    if not Path("stock.txt").exists():
        raise OutOfStock("no tea")


@task
def unserializable():
    return {1}


@task
def crash():
    os._exit(3)


@task
async def write(text):
    return (await Note.objects.acreate(text=text)).pk


@task(queue_name="mail")
def hand_on():
    return echo.enqueue(os.environ["SENDER"]).id


@task(takes_context=True)
def second_try(context):
    if context.attempt == 1:
        raise OutOfStock
    return context.attempt, context.task_result.id, context.task_result.status


@task
def lose_connection():
    Note.objects.count()
    connection.connection.close()
    return os.getpid()


@task(takes_context=True)
def own_id(context):
    return context.task_result.id


VERSION = 1


@task
def loop(gates):
    """Enqueue the next round once the first of these files exists."""
    while gates and not Path(gates[0]).exists():
        time.sleep(0.05)
    return VERSION, gates and loop.enqueue(gates[1:]).id


@task
def ping(gates):
    """The same, in a loop of two tasks."""
    while gates and not Path(gates[0]).exists():
        time.sleep(0.05)
    return VERSION, gates and pong.enqueue(gates[1:]).id


@task
def pong(gates):
    return VERSION, gates and ping.enqueue(gates[1:]).id
