"""`titan output --stream`: the items of a generator task, as JSON lines."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import msgspec

from titan.cli import output
from titan.cli.targets import found_job
from titan.sdk.names import Target

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


async def print_items(client: AsyncClient, *, target: Target) -> None:
    """Until the job has finished. Bytes are base64, and arrays are lists."""
    job = await found_job(client, target)
    async for item in client.stream(job.run, job.id):
        plain = msgspec.to_builtins(item, enc_hook=_plain, str_keys=True)
        output.print_data(json.dumps(plain, ensure_ascii=False) + "\n")


def _plain(value: object) -> object:
    return value.tolist() if hasattr(value, "tolist") else str(value)
