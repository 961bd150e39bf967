"""Reading the output of a job by its ID."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from titan.api.files import GetOutputs, OutputsView
from titan.api.jobs import GetOutput, GetResults, ResultView
from titan.errors import NotFound
from titan.ids import JobId, RunId
from titan.sdk.payloads import blob_of, plain_value

if TYPE_CHECKING:
    from titan.sdk.session import Session


class Outputs:
    """The outputs of jobs."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def stored(self, job_id: object, run: object | None) -> Any:
        """Like `jobs.output`, but leaves a function's result encoded unless it is JSON."""
        query = GetOutput(job=str(job_id), run="" if run is None else str(run))
        data = await self._session.read(query, bytes | None)  # type: ignore[arg-type]
        digest = blob_of(data or b"")
        if data is None or (not digest and b'{"$blob":' in data):  # It may be a large fan-out.
            view = await self._session.job(query.job, query.run or None)
            (result,) = await self._session.result_page(view.run, [view.id], stale=False)
            if result.instances:
                return plain_value(bytes(await self._session.results.content(view.run, result)))
        if digest:
            try:
                data = await self._session.blobs.fetch(digest)
            except NotFound:
                view = await self._session.job(query.job, query.run or None)
                outputs = await self._session.read(
                    GetOutputs(run=view.run, job=view.id), list[OutputsView]
                )
                manifests = [one.manifest for one in outputs if not one.expired]
                if any(one.transient or one.held_output for one in manifests):
                    (result,) = await self._session.result_page(view.run, [view.id], stale=False)
                    data = bytes(await self._session.results.content(view.run, result))
                    return await self._plain_output(query, data)
                if any(one.expired for one in outputs):
                    why = (
                        f"the output of job {view.id} has expired with the files of run {view.run}"
                    )
                    raise NotFound(why) from None
                raise
        return None if data is None else await self._plain_output(query, data)

    async def _plain_output(self, query: GetOutput, data: bytes) -> Any:
        if data.startswith((b"[", b"{", b"\xc1m")):
            data = await self._plain_result(query, data)
        return plain_value(data)

    async def _plain_result(self, query: GetOutput, data: bytes) -> bytes:
        """The output without notes. Warns if it is a function's result of which a part was lost."""
        from titan.calls.arrival import warn_of_losses
        from titan.calls.values import without_notes

        with suppress(NotFound):  # forgotten meanwhile
            run = RunId(query.run or (await self._session.job(query.job, None)).run)
            asked = GetResults(run=run, jobs=(JobId(query.job),))
            for view in await self._session.read(asked, list[ResultView]):
                warn_of_losses(data, view.notes, where=f"the result of {view.id}")
        return without_notes(data)
