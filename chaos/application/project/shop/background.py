"""What all tasks have in common."""

import functools
import json
import os
import time
import urllib.request
import uuid

import django
from django.db import close_old_connections

from shop import RELEASE
from shop.models import Ticket
from titan.sdk import step, task

PROCESS = uuid.uuid4().hex
ENV = {it: os.environ[it] for it in ("DJANGO_SETTINGS_MODULE", "SHOP_DATABASE", "SHOP_LEDGER")}
background = functools.partial(task, detach=True, setup=django.setup, env={**ENV, "TZ": "UTC"})


def report(key, inputs, *, work_s=0.0, number=0):
    """Return the ledger's receipt. Raises `ConnectionError` if it refuses."""
    close_old_connections()
    time.sleep(work_s)
    entry = {
        "task": Ticket.objects.get(key=key).task,
        "key": key,
        "step": number,
        "attempt": int(os.environ["TITAN_ATTEMPT"]),
        "inputs": inputs,
        "process": PROCESS,
        "pid": os.getpid(),
        "secrets": {it: os.environ[it] for it in ("MAIL_KEY", "PAYMENT_KEY") if it in os.environ},
        "release": RELEASE,
    }
    with urllib.request.urlopen(ENV["SHOP_LEDGER"], json.dumps(entry).encode()) as answer:
        if receipt := json.load(answer):
            return receipt
    raise ConnectionError(f"the ledger has refused {key}")


def in_steps(key, inputs, *names):
    """Report once in each step, and return the last receipt."""
    return [step(name, report, key, inputs, number=n) for n, name in enumerate(names, 1)][-1]
