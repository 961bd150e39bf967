"""Each saved pipeline as a tool whose arguments are its parameters, with their types and choices.

They are looked up whenever an assistant lists the tools: one that was saved a moment ago is there.
"""

from __future__ import annotations

import re
import zlib
from typing import TYPE_CHECKING, Any, Final

from mcp.types import Tool, ToolAnnotations

from titan.mcp.service import Service

if TYPE_CHECKING:
    from titan.api.pipelines import PipelineView
    from titan.spec.model import Input

PREFIX: Final = "run_pipeline_"
_NAME_CHARS_MAX: Final = 64  # of a tool, in the clients of today
_TYPES: Final = {"string": "string", "int": "integer", "float": "number", "bool": "boolean"}


async def tools(service: Service) -> list[Tool]:
    """One for each saved pipeline."""
    return [_tool(view) for view in await _views(service)]


async def run(service: Service, name: str, arguments: dict[str, Any]) -> str:
    """Start the pipeline of a tool. Raises `KeyError` when there is none of that name."""
    known = {_name_of(view): view.name for view in await _views(service)}
    pipeline = known[name]
    begun = await service.started(
        lambda agent: service.client.submit_saved_dag(
            pipeline, parameters=arguments, agent_run_id=agent
        )
    )
    return f"run {begun} of {pipeline!r} has begun; wait_for_run tells how it ends"


async def _views(service: Service) -> list[PipelineView]:
    return await service.client.list_saved_dags()


def _name_of(view: PipelineView) -> str:
    """A name that had to be changed ends with a checksum: "a b" and "a_b" are two pipelines."""
    name = (PREFIX + re.sub(r"[^A-Za-z0-9_-]", "_", view.name))[:_NAME_CHARS_MAX]
    mark = "" if name == PREFIX + view.name else f"_{zlib.crc32(view.name.encode()):08x}"
    return name[: _NAME_CHARS_MAX - len(mark)] + mark


def _tool(view: PipelineView) -> Tool:
    return Tool(
        name=_name_of(view),
        description=f"Run the saved pipeline {view.name!r}, version {view.version}: {view.count} jobs.",
        input_schema={
            "type": "object",
            "properties": {name: _schema(one) for name, one in view.inputs.items()},
            "required": [name for name, one in view.inputs.items() if one.required],
            "additionalProperties": False,
        },
        annotations=ToolAnnotations(read_only_hint=False, destructive_hint=True),
    )


def _schema(one: Input) -> dict[str, Any]:
    found: dict[str, Any] = {"type": _TYPES[one.type]}
    if one.help:
        found["description"] = one.help
    if one.choices:
        found["enum"] = list(one.choices)
    if one.default is not None:
        found["default"] = one.default
    return found
