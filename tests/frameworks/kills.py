"""Kills an agent at its durable writes, and compares it with an undisturbed run.

By default, a sweep has a few fixed kill points. `LONG` runs them all.

This runs inside one job. Each attempt at an agent is a fork, so the framework is imported once, and each
case is a step of its own, so that it finds only its own records.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import itertools
import json
import math
import os
import signal
import sys
import tempfile
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tests.sizes import LONG
from titan.api.coordination import KvDelete
from titan.api.steps import STEP_ENTRY
from titan.errors import Conflict
from titan.sdk import TitanJob, step
from titan.sdk.session import Session
from titan.sdk.task import async_context  # noqa: F401 - once, before the forks
from titan.sdk.task.turns import _LATEST, Turns

Agent = Callable[[str], Any]  # gets a name that is unique to the case, and returns its answer

_PRELOADED = ("titan", "pydantic", "pydantic_ai", "genai_prices", "langgraph", "langchain_core")
_WRITES: dict[str, int] = {}  # of each case's last attempt that was not killed


def effect(text: str) -> None:
    """Stands for a mail or a paid model call."""
    with open(os.environ["EFFECTS"], "a") as file:
        print(text, file=file)


def _effects() -> list[str]:
    return Path(os.environ["EFFECTS"]).read_text().splitlines()


def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def is_retry() -> bool:
    return os.environ["TITAN_ATTEMPT_NUMBER"] != "1"


def _die_at(point: int, *, is_before: bool, count: Iterator[int]) -> None:
    """Writes take turns, so that the kill falls between two of them."""
    write, turn = Session.write, threading.Lock()

    async def counted(self: Any, command: Any, **how: Any) -> Any:
        parts = getattr(command, "effects", [command])
        if all("/d/" in getattr(part, "key", "") or isinstance(part, KvDelete) for part in parts):
            return await write(self, command, **how)  # nothing refers to these
        await asyncio.to_thread(turn.acquire)  # each client has its own event loop
        try:
            is_due = next(count) == point
            if is_due and is_before:
                die()
            answer = await write(self, command, **how)
            if is_due:
                die()
            return answer
        finally:
            turn.release()

    Session.write = counted


def _forget_other_cases() -> None:
    """Each is a step of one job, so a replay would wait in vain for the turns of those before it."""

    def load(self: Turns, recorded: Any, *, usual: Any = Turns.load, **how: Any) -> None:
        entries = list(recorded.items())
        cases = [at for at, (key, _) in enumerate(entries) if key.startswith(STEP_ENTRY)]
        own = dict(entries[max(cases, default=0) :])
        usual(self, own | {_LATEST: recorded.get(_LATEST, 0)}, **how)

    Turns.load = load


def _enter_new_folders() -> None:
    root = tempfile.mkdtemp(dir=os.environ["FOLDER"])
    for variable, name in ("TITAN_CALL_FOLDER", "cwd"), ("TMPDIR", "tmp"):
        os.environ[variable] = f"{root}/{name}"
        Path(root, name).mkdir()
    os.environ["TITAN_OUTPUT"] = f"{root}/output"  # The claims of an attempt's steps lie beside it.
    Path(root, "short").symlink_to("tmp")
    os.environ["TMPDIR"] = f"{root}/short"
    os.chdir(f"{root}/cwd")
    tempfile.tempdir = None


def attempt(
    agent: Agent, case: str, number: int, point: int = 0, *, is_before: bool = False
) -> Any:
    """Returns the answer, "killed", or the reason of a `Conflict`."""
    os.environ["EFFECTS"] = f"{os.environ['FOLDER']}/{case}"
    Path(os.environ["EFFECTS"]).touch()
    reading, writing = os.pipe()
    if (child := os.fork()) == 0:
        count, loaded = itertools.count(1), set(sys.modules)
        try:
            os.environ["TITAN_ATTEMPT_NUMBER"] = str(number)
            _enter_new_folders()
            _forget_other_cases()
            _die_at(point, is_before=is_before, count=count)
            answer = step(case, key=0)(lambda: json.loads(json.dumps(agent(case), default=repr)))
        except Conflict as error:
            answer = error.reason
            print(case, error, flush=True)  # noqa: T201
        except BaseException:
            answer = traceback.format_exc()
        imported = [name for name in list(sys.modules) if name not in loaded]
        os.write(writing, json.dumps([answer, next(count) - 1, imported]).encode())
        os._exit(0)
    os.close(writing)
    with open(reading) as file:
        said = file.read()
    _, status = os.waitpid(child, 0)
    if status == signal.SIGKILL:
        return "killed"
    answer, _WRITES[case], imported = json.loads(said)
    for name in imported:  # so that later forks need not import them again
        if name.partition(".")[0] in _PRELOADED:
            with contextlib.suppress(ImportError):
                importlib.import_module(name)
    return answer


def check(agent: Agent, *, in_flight: int = 0, may_refuse: str = "", points: int = 1) -> None:
    """Kill the agent after `points` evenly spaced writes, or with `LONG` around each, and at its end.

    `in_flight` is how many of the latest effects can be unrecorded just after a write. Just before a
    write, it is one more. Even so, each effect must be safe by the time of the last write.
    """
    name = agent.__name__
    right, effects = attempt(agent, name, 1), Counter(_effects())
    assert "Traceback" not in str(right), right
    assert effects
    assert _WRITES[name] >= 3, name
    spaced = sorted({math.ceil(_WRITES[name] * (n + 1) / (points + 1)) for n in range(points)})
    for is_before in (False, True) if LONG else (False,):
        for point in itertools.count(1) if LONG else spaced:
            case = f"{name}-{'before' if is_before else 'after'}-{point}"
            first = attempt(agent, case, 1, point, is_before=is_before)
            if first != "killed":
                assert (first, LONG and point > 3) == (right, True), (case, first, right)
                break
            unsafe = Counter(_effects()[::-1][: in_flight + is_before])
            answer = attempt(agent, case, 2)
            if answer != (may_refuse or None):
                assert answer == right, (case, answer, right)
                assert effects <= Counter(_effects()) <= effects + unsafe, (case, _effects())

    def finishes(case: str) -> Any:
        answer = agent(case)
        return answer if is_retry() else die()

    assert attempt(finishes, f"{name}-end", 1) == "killed"
    answer = attempt(finishes, f"{name}-end", 2)
    assert (answer, Counter(_effects())) == (right, effects), (name, answer, right, _effects())
    print(name, "is right up to write", point, "with", right, flush=True)  # noqa: T201


def retried(agent: Agent, *, attempts: int = 2) -> list[Any]:
    """The answers of the attempts of an agent that kills itself."""
    return [attempt(agent, agent.__name__, n + 1) for n in range(attempts)]


def job(module: str, agents: str, folder: Path, **how: Any) -> TitanJob:
    """Runs `main` of a module of this folder."""
    script = (
        f"import gc\ngc.disable()\nfrom tests.frameworks.{module} import main\nmain({agents!r})"
    )
    env = {"FOLDER": os.fspath(folder), "PYTHONPATH": os.fspath(Path(__file__).parents[2])}
    env |= {"TITAN_LONG": "1"} if LONG else {}
    return TitanJob("agent", script_content=script, env=env, retries=0, **how)
