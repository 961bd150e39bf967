"""`client.gates`: approving and rejecting what waits for people."""

from __future__ import annotations

import builtins
from collections.abc import Mapping
from typing import Final

from titan.api.gates import DecideGate, GateView, GetGate, ListGates
from titan.api.runs import GetRun, RunView
from titan.common.moments import Moment, check_moments
from titan.errors import Conflict, NotFound
from titan.sdk.caller import owner, values
from titan.sdk.gates import Decided
from titan.sdk.listing import selected
from titan.sdk.names import GateName, Pick, RunName, job_and_run, runs_with_job
from titan.sdk.nouns import M, Noun, verb
from titan.spec.gates import gate_id
from titan.spec.model import Scalar

_CANDIDATES_SHOWN: Final = 5


class Gates(Noun[M]):
    """The operations of `titan gates`. They name a gate as `client.jobs` names a job."""

    @verb
    async def list(
        self,
        run: RunName | None = None,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        pipeline: str = "",
    ) -> builtins.list[GateView]:
        """Returns up to 1,000 gates that are waiting for approval, newest runs first."""
        check_moments(since=since, until=until)
        run = await self._session.run_named(run, Pick.NEWEST)
        return selected(
            "gates list",
            await self._session.read(
                ListGates(run="" if run is None else str(run)), list[GateView]
            ),
            limit=limit,
            since=since,
            until=until,
            pipeline=pipeline,
        )

    @verb
    async def get(
        self,
        run_or_gate: RunName | GateName | None = None,
        gate: GateName | None = None,
        *,
        run: RunName | None = None,
    ) -> GateView:
        """Returns a gate with its decisions. Raises `NotFound`."""
        gate, run = job_and_run(run_or_gate, gate, run)
        run = await self._session.run_named(run, Pick.NEWEST)
        query = GetGate(gate=gate, run="" if run is None else str(run))
        return await self._session.read(query, GateView)

    @verb
    async def approve(
        self,
        run_or_gate: RunName | GateName | None = None,
        gate: GateName | None = None,
        *,
        run: RunName | None = None,
        comment: str = "",
        answers: Mapping[str, Scalar] | None = None,
        by: str | None = None,
        approver_role: str = "",
        seen: Mapping[str, Scalar] | None = None,
    ) -> Decided:
        """Approves a gate and returns its new state. Repeating an approval has no effect.

        `gate` is a gate id, the id of the job that the gate follows, or a `GateView`. `run` defaults
        to the only run in which the gate is waiting. `answers` fills in the gate's form. `by`
        defaults to the user of this process.

        Changing a value that others have approved voids their approvals. `seen` holds the form values
        that the approver reviewed, by default those of `gate` if it is a `GateView`.

        Raises:

        - `NotFound` if the gate does not exist.
        - `InvalidSpec` if the answers are invalid.
        - `AccessDenied` if the caller is not an approver.
        - `Conflict` with the reason `gate_decided` if it is already decided, `not_ready` if it is not
          waiting yet, `ambiguous` if it waits in several runs, or `gate_changed` if a value in `seen`
          has changed.
        """
        gate, run = job_and_run(run_or_gate, gate, run)
        run = await self._session.run_named(run, Pick.ACTIVE)
        fields = values(answers, what="answers")
        return await self._decide(
            gate,
            run,
            decision="approve",
            comment=comment,
            answers=fields,
            by=by,
            role=approver_role,
            seen=seen,
        )

    @verb
    async def reject(
        self,
        run_or_gate: RunName | GateName | None = None,
        gate: GateName | None = None,
        *,
        run: RunName | None = None,
        comment: str = "",
        by: str | None = None,
        approver_role: str = "",
    ) -> Decided:
        """Rejects a gate, which fails without retries. Raises the same errors as `approve`."""
        gate, run = job_and_run(run_or_gate, gate, run)
        run = await self._session.run_named(run, Pick.ACTIVE)
        return await self._decide(
            gate, run, decision="reject", comment=comment, answers={}, by=by, role=approver_role
        )

    async def _gate_to_decide(self, name: str, run: RunName | None) -> GateView:
        """Raises `Conflict` for a bare name that several runs wait at, or that may be a repetition of
        another run's decision."""
        found = await self.get(name, run=run)
        if run:
            return found
        ids = (found.id, name, gate_id(name))
        waiting = {one.run: one for one in await self.list() if one.id in ids}
        if len(waiting) > 1:
            some = [f"{one.run}/{one.id} ({one.run_name})" for one in waiting.values()]
            raise Conflict(
                f"gate {name!r} waits in {len(some)} runs",
                hint=f"name one, such as {', '.join(some[:_CANDIDATES_SHOWN])}",
                reason="ambiguous",
            )
        if doubt := await self._doubt_of(name, found):
            hint = f"to decide that one, name its run: {found.run}/{found.id}"
            raise Conflict(doubt, hint=hint, reason="ambiguous")
        return found

    async def _doubt_of(self, name: str, found: GateView) -> str:
        """Says if a newer run of other work had that gate decided while this one waited."""
        if found.state != "WAITING":
            return ""
        for job in dict.fromkeys((name, gate_id(name))):
            for one in await runs_with_job(self._session, job):
                if one.run == found.run:
                    break
                try:
                    other = await self.get(name, run=one.run)
                except NotFound:
                    continue
                if any(made.at_ms >= found.opened_ms for made in other.decisions):
                    own = await self._session.read(GetRun(run=found.run), RunView)
                    its = await self._session.read(GetRun(run=other.run), RunView)
                    is_other = (own.name, own.parameters) != (its.name, its.parameters)
                    if is_other and its.created_ms >= own.created_ms:
                        return (
                            f"gate {name!r} is {other.state} in run {its.id} ({its.name}), "
                            f"and waits in the older run {own.id} ({own.name})"
                        )
        return ""

    async def _decide(
        self,
        gate: object,
        run: RunName | None,
        *,
        decision: str,
        comment: str,
        answers: dict[str, Scalar],
        by: str | None,
        role: str,
        seen: Mapping[str, Scalar] | None = None,
    ) -> Decided:
        found = gate if isinstance(gate, GateView) else await self._gate_to_decide(str(gate), run)
        was_viewed = found is gate
        if seen is None and was_viewed:
            seen = {name: value for name, value in found.answers.items() if value is not None}
        command = DecideGate(
            run=found.run,
            gate=found.id,
            decision=decision,
            by=by or owner() or "unknown",
            role=role,
            comment=comment,
            answers=answers,
            seen=values(seen, what="seen"),
            seen_opened_ms=found.opened_ms if was_viewed else 0,
        )
        state, given, wanted = await self._session.write(command)
        return Decided(found.run, found.id, state, given, wanted)
