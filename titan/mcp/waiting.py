"""Tools that say what is waited for: a job, people, and the workers that there are."""

from __future__ import annotations

from titan.mcp import answers
from titan.mcp.service import Tools, tool


class WaitTools(Tools):
    """All of them; none changes anything."""

    @tool
    async def why_does_it_wait(self, job: str, run: str = "") -> str:
        """Why a job does not run, and the smallest change that would start it."""
        found = await self.client.why(job, run or None)
        change = f"\nwould start it: {found.change.text}" if found.change.text else ""
        return f"{found.job} of {found.run} is {found.state}: {found.text}{change}"

    @tool
    async def list_gates(self, run: str = "") -> str:
        """What waits for people: gates with their questions and the fields of their forms."""
        found = await self.client.pending_gates(run or None)
        rows = [
            f"{gate.id} in {gate.run}: {gate.message!r}"
            + "".join(f"\n  field {name}: {field.type}" for name, field in gate.form.items())
            for gate in found
        ]
        return answers.shortened(rows or ["nothing waits"], more="Name a run.")

    @tool
    async def list_workers(self) -> str:
        """The workers: what they offer, and how busy they are."""
        rows = [
            f"{one.name or one.id} {one.state}: {one.running} of {one.slots} slots are busy"
            f"{', ' + ' '.join(one.capabilities) if one.capabilities else ''}"
            for one in await self.client.list_workers()
        ]
        return answers.shortened(rows or ["there is none"], more="")
