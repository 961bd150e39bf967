"""The services that the workflows use, and a `step` after which the process can be killed.

Every request to a service is a line in the file `$LEDGER`. If `$IS_KILLED` is 1, a process dies as soon as
a step that has made a request returns, so each attempt adds one such step.
"""

import os
import signal
import uuid
from pathlib import Path

import titan.sdk

ENV = {name: os.environ[name] for name in ("LEDGER", "IS_KILLED")}
requests = []  # of this process


class Declined(Exception):
    """A refusal that no retry changes."""


def request(*words):
    with Path(ENV["LEDGER"]).open("a") as file:
        file.write(" ".join(map(str, words)) + "\n")
    requests.append(words)


def create(kind):
    """Make something with a random ID, which a second attempt would not get again."""
    made = f"{kind}-{uuid.uuid4().hex}"
    request("create", made)
    return made


def step(name, work, *args, **options):
    before = len(requests)
    result = (
        titan.sdk.step(name, **options)(work, *args)
        if options
        else titan.sdk.step(name, work, *args)
    )
    if ENV["IS_KILLED"] == "1" and len(requests) > before:
        os.kill(os.getpid(), signal.SIGKILL)
    return result
