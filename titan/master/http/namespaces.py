"""Namespaces over HTTP: which there are. Every route is served in the one that `?namespace=` names."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.rules import Can
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, ReadQuery


class RunNamespace(msgspec.Struct, frozen=True):
    """The namespace that a run belongs to."""

    namespace: str


async def find_run(api: Api, call: Call) -> RunNamespace:
    """Searches every namespace in which the caller has rights."""
    return RunNamespace(await api.namespace_of(call.path["run"]))


_ALL: Final = "/api/v1/namespaces"
ENDPOINTS: Final = (
    Endpoint("GET", f"{_ALL}/of-run/{{run}}", Can.VIEW, find_run, "Find a run's namespace",
             RunNamespace, ReadQuery, role_in="any"),
)  # fmt: skip
