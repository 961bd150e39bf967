"""Namespaces, as a client sees them. A client works in one: see its argument `namespace`."""

from __future__ import annotations

from titan.api.namespaces import ListNamespaces, NamespaceView, RemoveNamespace
from titan.sdk.transport.session import ClientCore


class NamespacesApi(ClientCore):
    """Which namespaces there are."""

    async def list_namespaces(self) -> list[NamespaceView]:
        """Those in which the caller has rights, with what each holds."""
        return await self._read(ListNamespaces(), list[NamespaceView])

    async def remove_namespace(self, name: str) -> None:
        """Forget an empty namespace and its audit. Raises `NotFound`, `Conflict` for one in use."""
        await self._write(RemoveNamespace(name=name))
