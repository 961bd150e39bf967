"""Pauses of pipelines and of everything over HTTP."""

from __future__ import annotations

from typing import Any, Final

from titan.api.nouns.run_changes import RunChanges
from titan.api.rules import Can
from titan.master.http.operations import endpoint_of

_PIPELINE: Final[dict[str, Any]] = {
    "fields": {"pipeline": "name", "all": ""},
    "given": {"run": None},
}
_EVERYTHING: Final[dict[str, Any]] = {"fields": {"pipeline": "", "run": ""}, "given": {"all": True}}

ENDPOINTS: Final = tuple(
    endpoint_of(
        verb,
        about=f"{name.title()} {what}",
        route=f"POST {path}/{name}",
        permission=Can.OPERATE,
        **how,
    )
    for name, verb in (("pause", RunChanges.pause), ("resume", RunChanges.resume))
    for path, what, how in (
        ("/pipelines/{name}", "all runs of a pipeline", _PIPELINE),
        ("/cluster", "everything", _EVERYTHING),
    )
)
