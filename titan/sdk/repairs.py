"""Planning and applying a repair, for `runs.repair` and the MCP server."""

from __future__ import annotations

import asyncio
from pathlib import Path

from titan.api.repair_batches import Repairer
from titan.api.repairs import Repair, RepairPlan
from titan.api.runs import RunView
from titan.project.identity import names_of
from titan.sdk.caller import owner
from titan.sdk.code import CodeApi


class RepairsApi(CodeApi):
    """Repairs."""

    async def _repairer(self, repair: Repair, *, reason: str) -> Repairer:
        return Repairer(
            repair,
            read=lambda query: self._read(query, RepairPlan),
            list_runs=lambda query: self._read(query, list[RunView]),
            write=self._write,
            code_for=lambda run: self._use_code(run, repair.code, is_one_of_many=True),
            gather=asyncio.gather,
            by=owner(),
            note=reason,
            code_of=await asyncio.to_thread(names_of, Path(repair.code)) if repair.code else (),
        )
