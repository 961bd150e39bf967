"""Commands in jobs (`titan exec`). Handlers: `titan/fsm/runs/debugging.py`.

The leader proposes these for a caller that `titan/master/requests/exec_relay.py` has authorized. Sessions
themselves are not replicated: they live on the worker.
"""

from __future__ import annotations

from typing import ClassVar

from titan.api.base import Command
from titan.api.rules import RUN, Audit, Can, Growth, Rules
from titan.ids import JobId, RunId


class NoteExec(Command, frozen=True, kw_only=True, tag="job.exec"):
    """Record a session in the audit log, before its command starts."""

    growth = Growth.NONE
    rules = Rules(Can.INTERNAL, RUN, Audit("job", "{cmd.run}/{cmd.job}", "{cmd.detail}"))
    since: ClassVar[int] = 7
    run: RunId
    job: JobId
    detail: str


class Reconstruct(Command, frozen=True, kw_only=True, tag="job.reconstruct"):
    """Start `debug_run`, whose only job has the files, environment and isolation of a finished job.

    The same `debug_run` again has no effect.
    """

    rules = Rules(Can.INTERNAL, RUN, audit=None)
    since: ClassVar[int] = 7
    run: RunId
    job: JobId
    debug_run: RunId
    owner: str = ""
    token: str = ""  # id of the caller's access token, which restricts the new job too
