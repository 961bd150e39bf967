"""Reading the output of jobs."""

from titan.ids import AttemptId, JobId, RunId
from titan.wire.messages.base import Message, RequestRules, Scoped


class ReadLog(Scoped, frozen=True, kw_only=True, tag="log.read"):
    """Channel → bytes of a job's output from `offset`; ends with `LogEnd`.

    Client → master, and master → the worker that has the file. `attempt` 0 means the newest.
    With `follow` it goes on until the attempt has ended. `grep` chooses the lines that hold a text;
    `since_ms` and `until_ms` (wall clock, 0: no bound) what was written in between, as far as is known.
    `offset` counts bytes of the answer: what the reader has already. `marks`: with those of
    `log_streams.py`. `may_have_marks`: of the log, as the master knows. With `times_from` no bytes are
    sent, and the end has the time index from that byte of the log on.
    """

    rules = RequestRules("view", "read logs", at_leader=True)

    run: RunId
    job: JobId
    attempt: AttemptId = AttemptId(0)
    offset: int = 0
    follow: bool = False
    grep: str = ""
    since_ms: int = 0
    until_ms: int = 0
    marks: bool = False
    may_have_marks: bool = False
    times_from: int | None = None


class LogEnd(Message, frozen=True, kw_only=True, tag="log.end"):
    """The log is complete up to `size`."""

    attempt: AttemptId
    size: int
    times: bytes = b""  # a page of samples, when they were asked for
