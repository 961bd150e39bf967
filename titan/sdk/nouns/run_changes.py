"""The part of `client.runs` that edits and signals runs."""

from __future__ import annotations

__lazy_modules__ = [
    "titan.common.user_log",
    "titan.sdk.edits",
]

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from titan.api.coordination import SendSignal
from titan.api.mutations import Add, AnyEdit, MutateRun
from titan.api.nouns import run_changes
from titan.api.operations.names import Pick, RunName
from titan.api.operations.verbs import M, verb
from titan.common.user_log import warn
from titan.ids import RunId
from titan.sdk.caller import owner
from titan.sdk.edits import RunEdits
from titan.sdk.nouns import Noun, blocks_with

if TYPE_CHECKING:
    from titan.sdk.sync_client import TitanClient


@contextlib.contextmanager
def _edits_block(
    client: TitanClient, block: contextlib.AbstractAsyncContextManager[RunEdits]
) -> Iterator[RunEdits]:
    """An exception stays in the caller's thread, and the block is abandoned."""
    yield client._call(block.__aenter__())
    client._call(block.__aexit__(None, None, None))


class RunChanges(Noun[M], run_changes.RunChanges[M]):
    """The verbs of `client.runs` that change a run."""

    @verb
    async def signal(
        self, run: RunName, name: str, payload: Any = None, *, job: str | None = None
    ) -> int:
        """Sends a signal to an active run or one of its jobs. Returns the signal's number.

        The signal is queued until the job consumes it or, if sent to the run, until any of its tasks
        does. `payload` is any JSON-serializable value up to 64 KiB. Raises `Conflict` if the run or
        job has finished or its mailbox is full.
        """
        from titan.sdk.payloads import json_bytes

        run = await self._session.run_named(run, Pick.ACTIVE)
        data = b"" if payload is None else json_bytes(payload, what="the payload of a signal")
        command = SendSignal(run=RunId(str(run)), job=job or "", name=name, payload=data)
        return int(await self._session.write(command))

    @verb
    async def mutate(
        self,
        run: RunName,
        edits: RunEdits | Iterable[AnyEdit],
        *,
        if_revision: int = 0,
        reason: str = "",
    ) -> int:
        """Atomically applies edits to an active run. Returns the new revision.

        Raises `Conflict` (`revision_changed`) if `if_revision` is set and is not the run's revision,
        and `Conflict` or `InvalidSpec` if the edits cannot be applied.
        """
        run = await self._session.run_named(run, Pick.ACTIVE)
        listed = list(edits.edits if isinstance(edits, RunEdits) else edits)
        if isinstance(edits, RunEdits) and edits.jobs:
            listed.insert(0, Add(jobs=await self._session.submitter.prepare(run, edits.jobs)))
        command = MutateRun(
            run=RunId(str(run)),
            edits=tuple(listed),
            if_revision=if_revision,
            by=owner(),
            note=reason,
        )
        revision: int = await self._write(command)
        if isinstance(edits, RunEdits):
            edits.revision = revision
        return revision

    @blocks_with(_edits_block)
    @contextlib.asynccontextmanager
    async def changing(
        self, run: RunName, *, if_revision: int = 0, reason: str = ""
    ) -> AsyncIterator[RunEdits]:
        """Collects edits in a block and applies them atomically on exit, unless the block raises."""
        run = await self._session.run_named(run, Pick.ACTIVE)
        edits = RunEdits()
        yield edits
        if edits.edits or edits.jobs:
            await self.mutate(run, edits, if_revision=if_revision, reason=reason)

    @verb
    async def add_yaml(
        self, run: RunName, path: str | os.PathLike[str], *, if_revision: int = 0, reason: str = ""
    ) -> int:
        """Adds the jobs in a pipeline YAML file to a run. Returns the new revision.

        They may depend on existing jobs, and get the run's parameters. Pipeline-level settings are
        ignored, with a warning if the file's parameters are not the run's.
        """
        from titan.pipeline_file.loader import load_pipeline

        run = await self._session.run_named(run, Pick.ACTIVE)
        own = (await asyncio.to_thread(load_pipeline, path, open_world=True)).spec.inputs
        has = (await self._client.runs.get(run)).parameters if own else {}
        if lacking := [name for name in own if name not in has]:
            warn(
                "unused_setting",
                f"added jobs get the run's parameters, which lack {', '.join(lacking)} of {path}; "
                "give them such values under `env`",
            )
        added = await self._session.submitter.yaml_edit(path)
        return await self.mutate(run, [added], if_revision=if_revision, reason=reason)
