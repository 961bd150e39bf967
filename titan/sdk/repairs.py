"""Planning and applying a repair, for `runs.repair` and the MCP server."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

from titan.api.repair_batches import Repairer
from titan.api.repairs import Repair, RepairPlan
from titan.api.runs import RunView
from titan.project.identity import names_of
from titan.sdk.caller import owner

if TYPE_CHECKING:
    from titan.sdk.session import Session


async def repairer_of(session: Session, repair: Repair, *, reason: str) -> Repairer:
    return Repairer(
        repair,
        read=lambda query: session.read(query, RepairPlan),
        list_runs=lambda query: session.read(query, list[RunView]),
        write=session.write,
        code_for=lambda run: session.code.use(run, repair.code, is_one_of_many=True),
        gather=asyncio.gather,
        by=owner(),
        note=reason,
        code_of=await asyncio.to_thread(names_of, Path(repair.code)) if repair.code else (),
    )
