"""Gates: approving and rejecting what waits for people."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from titan.api.gates import DecideGate, GateView, GetGate, ListGates
from titan.api.runs import GetRun, RunView
from titan.common.user_log import warn
from titan.errors import Conflict, NotFound
from titan.ids import JobId, RunId
from titan.sdk.caller import owner, values
from titan.sdk.names import runs_with_job
from titan.sdk.session import ClientCore
from titan.spec.gates import gate_id
from titan.spec.model import Scalar


class Decided(NamedTuple):
    """A gate's state after a decision: COMPLETED, FAILED, or WAITING for more approvals."""

    run: RunId
    gate: JobId
    state: str
    approvals: int
    wanted: int


class GatesApi(ClientCore):
    """Gates of a client. `gate` is a gate's id, the id of the job it comes after, or a `GateView`.

    Without `run` it is the newest run where that gate waits.
    """

    async def approve(
        self,
        gate: object,
        run: object | None = None,
        *,
        comment: str = "",
        answers: Mapping[str, Scalar] | None = None,
        by: str | None = None,
        role: str = "",
        seen: Mapping[str, Scalar] | None = None,
    ) -> Decided:
        """Approves a gate and returns its new state. Repeating an approval has no effect.

        `gate` is a gate id, the id of the job that the gate follows, or a `GateView`. `run` defaults
        to the newest run in which the gate is waiting. `answers` fills in the gate's form. `by`
        defaults to the user of this process.

        Changing a value that others have approved voids their approvals. `seen` holds the form values
        that the approver reviewed, by default those of `gate` if it is a `GateView`.

        Raises:

        - `NotFound` if the gate does not exist.
        - `InvalidSpec` if the answers are invalid.
        - `AccessDenied` if the caller is not an approver.
        - `Conflict` with the reason `gate_decided` if it is already decided, `not_ready` if it is not
          waiting yet, or `gate_changed` if a value in `seen` has changed.
        """
        fields = values(answers, what="answers")
        return await self._decide(
            gate,
            run,
            decision="approve",
            comment=comment,
            answers=fields,
            by=by,
            role=role,
            seen=seen,
        )

    async def reject(
        self,
        gate: object,
        run: object | None = None,
        *,
        comment: str = "",
        by: str | None = None,
        role: str = "",
    ) -> Decided:
        """Rejects a gate, which fails without retries. Raises the same errors as `approve`."""
        return await self._decide(
            gate, run, decision="reject", comment=comment, answers={}, by=by, role=role
        )

    async def pending_gates(self, run: object | None = None) -> list[GateView]:
        """Returns up to 1,000 gates that are waiting for approval, newest runs first."""
        return await self._read(ListGates(run="" if run is None else str(run)), list[GateView])

    async def get_gate(self, gate: str, run: object | None = None) -> GateView:
        """Returns a gate with its decisions. Raises `NotFound`."""
        query = GetGate(gate=gate, run="" if run is None else str(run))
        return await self._read(query, GateView)

    async def _gate_to_decide(self, name: str, run: object | None) -> GateView:
        """Released programs decide the gates of several runs by one name, so they are only warned."""
        found = await self.get_gate(name, run)
        if not run and (doubt := await self._doubt_of(name, found)):
            warn("gate_choice", f"{doubt}, which is decided now")
        return found

    async def _refuse_repeated(self, gate: object, run: object | None) -> None:
        """Raises `Conflict` for a bare name that may be a repetition of another run's decision."""
        if run or isinstance(gate, GateView):
            return
        found = await self.get_gate(str(gate))
        if doubt := await self._doubt_of(str(gate), found):
            hint = f"to decide that one, name its run: {found.run}/{found.id}"
            raise Conflict(doubt, hint=hint, reason="ambiguous")

    async def _doubt_of(self, name: str, found: GateView) -> str:
        """Says if a newer run of other work had that gate decided while this one waited."""
        if found.state != "WAITING":
            return ""
        for job in dict.fromkeys((name, gate_id(name))):
            for one in await runs_with_job(self, job):
                if one.run == found.run:
                    break
                try:
                    other = await self.get_gate(name, one.run)
                except NotFound:
                    continue
                if any(made.at_ms >= found.opened_ms for made in other.decisions):
                    own = await self._read(GetRun(run=found.run), RunView)
                    its = await self._read(GetRun(run=other.run), RunView)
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
        run: object | None,
        *,
        decision: str,
        comment: str,
        answers: dict[str, Scalar],
        by: str | None,
        role: str,
        seen: Mapping[str, Scalar] | None = None,
    ) -> Decided:
        found = gate if isinstance(gate, GateView) else await self._gate_to_decide(str(gate), run)
        if seen and not found.checks_seen:
            why = "checking the answers that you saw needs version 7 on every master"
            raise Conflict(why, hint="upgrade the masters", reason="not_yet")
        was_viewed = found is gate and found.checks_seen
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
        state, given, wanted = await self._write(command)
        return Decided(found.run, found.id, state, given, wanted)
