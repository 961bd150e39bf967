"""Idempotency keys: a key names one run of a namespace for as long as that run is retained.

The run's id is derived from the key, and the masters create no id twice. A label holds a digest of the
submission, so that a key which is reused for other work is an error instead of another run's result.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

import msgspec

from titan.api.pipelines import SubmitSaved
from titan.api.runs import GetRun, RunView, SubmitRun
from titan.common.user_log import warn
from titan.errors import Conflict, NotFound, UserError
from titan.ids import RunId, run_id_of
from titan.limits import IDEMPOTENCY_KEY_CHARS_MAX
from titan.sdk.cluster import Cluster
from titan.spec.labels import SUBMISSION_LABEL
from titan.spec.model import SCHEDULED_TIME, JobSpec

C = TypeVar("C", SubmitRun, SubmitSaved)
LABEL: Final = SUBMISSION_LABEL
_encoder = msgspec.msgpack.Encoder(order="sorted")


async def submit_once(
    cluster: Cluster,
    command: C,
    *,
    key: str | None,
    send: Callable[[C], Awaitable[object]],
    has_default_time: bool = False,
) -> RunId:
    """Send the command, unless its key has a run. Raises `Conflict` if that is of another submission.

    `has_default_time`: its scheduled time is only the time of this try.
    """
    if key is None:
        await send(command)
        return command.run
    run = await run_of_key(cluster, key)
    digest = await asyncio.to_thread(_digest_of, command, has_default_time=has_default_time)
    files = command.bundle[:16] if isinstance(command, SubmitRun) else ""
    found = None
    with contextlib.suppress(NotFound):
        found = await cluster.read(GetRun(run=run), RunView)
    if found is None:
        labels = {**command.labels, LABEL: digest + files}
        # Parts staged under the shared id could be mixed with those of another submission.
        own = {"stage": command.run} if isinstance(command, SubmitRun) else {}
        await send(msgspec.structs.replace(command, run=run, labels=labels, **own))
        found = await cluster.read(GetRun(run=run), RunView)  # another client may have been first
    check_work(found, key=key, digest=digest)
    if found.files_expired:
        warn(
            "reused_run",
            f"the idempotency key {key!r} returns the old run {run}; nothing runs",
            once=False,
        )
    elif found.labels[LABEL] != digest + files:
        warn(
            "reused_run",
            f"the idempotency key {key!r} returns run {run}, whose project had other files",
            once=False,
        )
    return run


async def run_of_key(cluster: Cluster, key: str) -> RunId:
    """Return the ID of the run that a key names. Raises `UserError` for an invalid key."""
    if not isinstance(key, str) or not 0 < len(key) <= IDEMPOTENCY_KEY_CHARS_MAX:
        raise UserError(
            f"an idempotency key must be text of 1 to {IDEMPOTENCY_KEY_CHARS_MAX} characters"
        )
    namespace = await cluster.namespace()
    named = hashlib.sha256(f"{namespace}\0{key}".encode(errors="surrogatepass")).digest()
    return run_id_of(int.from_bytes(named, "big"))


def check_work(found: RunView, *, key: str, digest: str) -> None:
    """Raise `Conflict` if the key's run was submitted for other work."""
    label = found.labels.get(LABEL, "")
    if not label.startswith(digest):
        raise Conflict(
            f"the idempotency key {key!r} belongs to run {found.id}, which has other jobs or arguments",
            hint="use another key for other work",
            reason="idempotency_key_reused",
        )


def _as_declared(jobs: Sequence[JobSpec]) -> list[JobSpec]:
    return [
        msgspec.structs.replace(one, call=one.call and one.call.without_alias(), program="")
        for one in jobs
    ]


def _digest_of(command: SubmitRun | SubmitSaved, *, has_default_time: bool) -> str:
    """Without the project's files, which may change between two tries, as a log file does."""
    parameters = dict(command.parameters)
    if has_default_time:
        parameters.pop(SCHEDULED_TIME, None)
    work = _as_declared(command.jobs) if isinstance(command, SubmitRun) else command.version
    asked = command.name, work, parameters, command.no_cache, command.budget
    dated = (*asked, command.date) if command.date else asked
    return hashlib.sha256(_encoder.encode(dated)).hexdigest()[:16]
