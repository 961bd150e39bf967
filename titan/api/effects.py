"""Commands that code inside a task gives about its own attempt. Handlers: `titan/fsm/effects`."""

from __future__ import annotations

from typing import ClassVar

from titan.api.base import ClientCommand
from titan.api.budgets import Spend
from titan.api.coordination import AckSignal, KvCas, KvDelete, KvIncr, KvPut, KvSetAdd, KvSetRemove
from titan.api.files import PublishArtifact
from titan.api.rules import ATTEMPT, Can, Rules, named
from titan.api.runs import AddJobs
from titan.api.steps import RecordStep


class SetOutput(ClientCommand, frozen=True, kw_only=True, tag="attempt.output"):
    """What the job's output is once this attempt ends well; the last one counts."""

    rules = Rules(Can.REPORT, ATTEMPT, audit=None)
    since: ClassVar[int] = 2
    value: bytes  # JSON


class ReportProgress(ClientCommand, frozen=True, kw_only=True, tag="attempt.progress"):
    """How far the attempt is, for people. The SDK sends the newest, at most one a second."""

    rules = Rules(Can.REPORT, ATTEMPT, audit=None)
    since: ClassVar[int] = 2
    ppm: int  # 0 to 1,000,000
    note: str = ""


Effect = (
    KvPut
    | KvDelete
    | KvCas
    | KvIncr
    | KvSetAdd
    | KvSetRemove
    | AddJobs
    | SetOutput
    | AckSignal
    | PublishArtifact
    | Spend
    | RecordStep
)


class CommitEffects(ClientCommand, frozen=True, kw_only=True, tag="effects.commit"):
    """All of these or none. Each sees what those before it do. Answers a list with each one's answer.

    A `KvCas` that does not find what it expects refuses the whole.
    """

    rules = Rules(Can.REPORT, named("lock", parts="effects"), audit=None)
    since: ClassVar[int] = 2
    effects: tuple[Effect, ...]
    lock: str = ""  # only while this lock …
    token: int = 0  # … is held with this token
