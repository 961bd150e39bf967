"""The process of `replay`: `python -m titan.testing.replay_process VERDICT_FILE [SCRIPT ARGUMENT…]`.

The job's code runs as a further attempt that has taken new code, so the SDK judges it as it would on a
worker. Reads go to the real cluster, and writes go nowhere. Code that reaches something new is held there,
while other threads and asyncio tasks finish their replay.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import runpy
import sys
import threading
import time
import traceback
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final, NoReturn
from unittest import mock

from msgspec.structs import replace

from titan.api.budgets import Spend
from titan.api.calls import EarlierCalls, EmitItems
from titan.api.coordination import KvDelete, KvPut
from titan.api.effects import CommitEffects, ReportProgress, SetOutput
from titan.api.runs import AddJobs
from titan.api.steps import WAIT_WORK, RecordStep
from titan.errors import Conflict
from titan.exec.functions import one_shot
from titan.exec.launch.command_line import CALL_FILE_NAME
from titan.limits import CATCH_UP_REST_S, CATCH_UP_WAIT_S
from titan.sdk.fingerprint import name_of
from titan.sdk.session import Session
from titan.sdk.task.call_order import CallOrder, current_order
from titan.sdk.task.context import REPLAYER_ATTEMPT, shared_by
from titan.sdk.task.lending import Lender
from titan.sdk.task.steps import Doing, Steps

_DROPPED: Final = (ReportProgress, SetOutput, Spend, EmitItems, KvPut, KvDelete)


class _Judge:
    """Ends the process once its verdict is certain."""

    def __init__(self, file: Path) -> None:
        self.steps: list[str] = []
        self.recalls = 0  # under way; each may still refuse its step
        self._file = file
        self._stopped_at = ""
        self._is_held = False
        self._ending = threading.Lock()

    def stop_at(self, what: str, *, may_end: bool = False) -> None:
        """Note that a part of the code can go no further, at least until its wait ends."""
        is_first, self._stopped_at = not self._stopped_at, what
        self._is_held |= not may_end
        if is_first:
            threading.Thread(target=self._await_others, name="verdict", daemon=True).start()

    async def hold(self, what: str) -> None:
        self.stop_at(what)
        await asyncio.sleep(threading.TIMEOUT_MAX)

    def refuse(self, old_records: str) -> NoReturn:
        """End without judging the code, since no code can replay these."""
        with self._ending:
            self._exit_with(old_records=old_records)

    def _await_others(self) -> None:
        history, began_s = _order().loaded_history(), time.monotonic()
        while True:
            time.sleep(CATCH_UP_REST_S)
            if not (self._is_held or shared_by(REPLAYER_ATTEMPT).waits):
                began_s = time.monotonic()
            quiet_s = time.monotonic() - max(began_s, history.reached_s)
            is_busy = self.recalls or history.may_catch_up(is_main=False)
            if quiet_s > (CATCH_UP_WAIT_S if is_busy else CATCH_UP_REST_S):
                self.end()

    def end(self, exit_code: object = None) -> NoReturn:
        """Write the verdict. `exit_code` is None unless the code has ended."""
        with self._ending:
            stopped_at = self._stopped_at if exit_code is None else ""
            problem = "the code has failed" if exit_code else ""
            try:
                what = f"reaches {stopped_at}" if stopped_at else "ends"
                _order().loaded_history().check_proven(what)
            except Conflict as error:
                problem = str(error)
            self._exit_with(problem=problem, stopped_at=stopped_at)

    def _exit_with(
        self, *, problem: str = "", stopped_at: str = "", old_records: str = ""
    ) -> NoReturn:
        self._file.write_text(json.dumps([problem, self.steps, stopped_at, old_records]))
        os._exit(0)


def _order() -> CallOrder:
    order = current_order()
    assert order is not None
    return order


def _is_dropped(command: object) -> bool:
    """Tell whether the code can go on as if the cluster had applied the command."""
    if isinstance(command, CommitEffects):
        return all(map(_is_dropped, command.effects))
    if isinstance(command, AddJobs):
        return all(_order().is_earlier(job.id) for job in command.jobs)
    return isinstance(command, _DROPPED) or (isinstance(command, RecordStep) and not command.key)


def _hold_writes(judge: _Judge) -> None:
    real_read = Session.read

    async def read(session: Session, *args: Any, **options: Any) -> Any:
        answer = await real_read(session, *args, **options)
        if isinstance(answer, EarlierCalls):
            return replace(answer, checks_replay=True, cleans_up=False)
        return answer

    async def write(session: Session, command: object, **_options: Any) -> Any:
        await _order().load(session)
        if not _is_dropped(command):
            is_call = isinstance(command, AddJobs)
            await judge.hold("a new call" if is_call else f"a write ({type(command).__name__})")
        if isinstance(command, CommitEffects):
            return [0] * len(command.effects)
        return None if isinstance(command, Spend) else 0

    async def may_lend(lender: Lender) -> bool:
        judge.stop_at(f"a wait for {', '.join(map(str, lender._told()))}", may_end=True)
        return False

    mock.patch.multiple(Session, read=read, write=write).start()
    mock.patch.multiple(Lender, _may_lend=may_lend).start()


def _hold_steps(judge: _Judge) -> None:
    real_recall, real_in_turn = Steps.recall, Doing.in_turn

    async def recall(steps: Steps, doing: Doing) -> Doing:
        judge.recalls += 1
        try:
            await real_recall(steps, doing)
        finally:
            judge.recalls -= 1
        if doing.is_known and name_of(doing.work) != WAIT_WORK:
            judge.steps.append(doing.name)
        return doing

    @contextlib.asynccontextmanager
    async def in_turn(doing: Doing, recalling: Any) -> AsyncIterator[None]:
        async with real_in_turn(doing, recalling):
            if not doing.is_known:
                await judge.hold(f"step {doing.name!r}")
            yield

    def enter(doing: Doing) -> None:
        judge.stop_at(f"step {doing.name!r}")
        threading.Event().wait()

    mock.patch("titan.sdk.task.steps.unreplayable", judge.refuse).start()
    mock.patch.multiple(Steps, recall=recall).start()
    mock.patch.multiple(Doing, in_turn=in_turn, __enter__=enter).start()


def _run_script(program: list[str]) -> object:
    sys.argv = program
    sys.path.insert(0, str(Path(program[0]).resolve().parent))
    try:
        runpy.run_path(str(Path(program[0]).resolve()), run_name="__main__")
    except SystemExit as ending:
        return ending.code or 0
    except BaseException:
        traceback.print_exc()
        return 1
    return 0


def _main(verdict: Path, program: list[str]) -> None:
    judge = _Judge(verdict)
    _hold_writes(judge)
    _hold_steps(judge)
    call_file = str(verdict.with_name(CALL_FILE_NAME))
    judge.end(_run_script(program) if program else one_shot.run(call_file))


if __name__ == "__main__":
    _main(Path(sys.argv[1]), sys.argv[2:])
