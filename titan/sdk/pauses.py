"""Pauses, as a client sees them: nothing new starts until somebody resumes it."""

from __future__ import annotations

from titan.api.pauses import ListPauses, PauseView
from titan.api.pipelines import GetPipeline, PipelineView
from titan.api.runs import ListRuns, RunView
from titan.sdk.session import ClientCore
from titan.sdk.transport import omissions


class PausesApi(ClientCore):
    """Holding runs and letting them go on."""

    async def pause(
        self,
        run: object | None = None,
        *,
        pipeline: str = "",
        everything: bool = False,
        reason: str = "",
    ) -> bool:
        """Pauses a run and its sub-runs, all runs of a pipeline, or everything. Returns True.

        Running jobs continue, but no new jobs start. Pausing again replaces the reason. Raises
        `NotFound`, or `UserError` unless exactly one target is given.
        """
        return await self._set_pause(run, pipeline, everything, is_paused=True, reason=reason)

    async def resume(
        self,
        run: object | None = None,
        *,
        pipeline: str = "",
        everything: bool = False,
        reason: str = "",
    ) -> bool:
        """Removes a pause. Returns whether the target was paused.

        Other pauses still apply. Raises `NotFound`, or `UserError` unless exactly one target is
        given.
        """
        return await self._set_pause(run, pipeline, everything, is_paused=False, reason=reason)

    async def _pause_pipeline(self, name: str, *, reason: str = "") -> bool:
        """Pauses all runs of a pipeline, also future ones. Running jobs continue. Returns True.

        Raises `NotFound` unless a saved pipeline or a run has this name.
        """
        await self._need_pipeline(name)
        return await self.pause(pipeline=name, reason=reason)

    async def _resume_pipeline(self, name: str, *, reason: str = "") -> bool:
        """Removes a pipeline's pause. Returns whether it was paused. Raises `NotFound`."""
        await self._need_pipeline(name)
        return await self.resume(pipeline=name, reason=reason)

    async def _need_pipeline(self, name: str) -> None:
        """Raises `NotFound` unless a pause, a run or a saved pipeline has this name."""
        pauses = await self.list_pauses()
        with omissions.said_once(with_deleted=False):
            runs = await self._read(ListRuns(name=name, limit=1), list[RunView])
        if not name or not (runs or any(one.pipeline == name for one in pauses)):
            await self._read(GetPipeline(name=name), PipelineView)

    async def list_pauses(self) -> list[PauseView]:
        """Returns the active pauses, oldest first."""
        return await self._read(ListPauses(), list[PauseView])

    async def _set_pause(
        self,
        run: object | None,
        pipeline: str,
        everything: bool,
        *,
        is_paused: bool,
        reason: str = "",
    ) -> bool:
        target = None if run is None else str(run)
        return bool(
            await self._cluster.operations.set_pause(
                target, pipeline=pipeline, everything=everything, is_paused=is_paused, reason=reason
            )
        )
