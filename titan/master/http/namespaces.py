"""Namespaces over HTTP: which there are. Every route is served in the one that `?namespace=` names."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.namespaces import NamespaceView, RemoveNamespace
from titan.api.rules import Can
from titan.master.http.api import Api
from titan.master.http.derived import writes
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery
from titan.master.http.runs import Changed


class RunNamespace(msgspec.Struct, frozen=True):
    """The namespace that a run belongs to."""

    namespace: str


async def list_namespaces(api: Api, call: Call) -> Page[NamespaceView]:
    """Those in which the caller has rights."""
    return Page(await api.namespaces())


async def find_run(api: Api, call: Call) -> RunNamespace:
    """Searches every namespace in which the caller has rights."""
    return RunNamespace(await api.namespace_of(call.path["run"]))


_ALL: Final = "/api/v1/namespaces"
ENDPOINTS: Final = (
    Endpoint("GET", _ALL, Can.VIEW, list_namespaces, "List namespaces", Page[NamespaceView], ReadQuery,
             role_in="any"),
    Endpoint("GET", f"{_ALL}/of-run/{{run}}", Can.VIEW, find_run, "Find a run's namespace",
             RunNamespace, ReadQuery, role_in="any"),
    writes("DELETE", f"{_ALL}/{{name}}", RemoveNamespace, "Remove an empty namespace", Changed,
           role_in="default"),
)  # fmt: skip
