"""Pods and Secrets of one Kubernetes namespace as plain dictionaries, through the lightkube client.

lightkube is an optional dependency. It is imported and configured in a thread, because both read files.
Credentials are those of the Pod's service account or of an explicit kubeconfig, never `~/.kube/config`.
"""

from __future__ import annotations

import asyncio
import functools
import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final, Literal

from titan.common.extras import install_hint
from titan.errors import Conflict, NotFound, Unavailable, UserError
from titan.limits import KUBERNETES_LIST_PAGE, KUBERNETES_TIMEOUT_S
from titan.master.process.outbound import in_thread

Kind = Literal["Pod", "Secret"]
Manifest = dict[str, Any]

# Without this, the API server drops a misspelled field such as `nodeSelecter` and starts the Pod anyway.
_STRICT: Final = {"fieldValidation": "Strict"}
_TRANSIENT: Final = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """Which API server and namespace to use. The defaults are those of the Pod that Titan runs in."""

    kubeconfig: str = ""
    context: str = ""
    namespace: str = ""


class KubernetesApi:
    """Methods raise `UserError` with the server's message, or `Unavailable` when the outcome is unknown."""

    def __init__(self, target: Target) -> None:
        from lightkube.config.client_adapter import ConnectionParams
        from lightkube.core.generic_client import GenericAsyncClient

        logging.getLogger("httpx2").setLevel(logging.WARNING)  # it logs every request
        # The typed client drops fields that its models lack, and cannot ask for strict validation.
        self._client: Any = GenericAsyncClient(
            ConnectionParams(timeout=None),
            _load_config(target),
            namespace=target.namespace,
            field_manager="titan",
        )
        self._kinds = {kind: _resource(kind) for kind in ("Pod", "Secret")}

    @classmethod
    async def connect(cls, target: Target) -> KubernetesApi:
        """Load the library and the credentials. Raises `UserError` if either is missing."""
        try:
            return await in_thread(lambda: cls(target), name="kubernetes client")
        except ImportError as error:
            raise UserError(
                f"Kubernetes support is not installed on this master: {error}",
                hint=install_hint("kubernetes"),
            ) from None
        except UserError:
            raise
        except Exception as error:  # the library passes on whatever parsing the files raises
            # A parser's message can quote a line of the file, which holds credentials.
            is_safe = isinstance(error, OSError) or type(error).__name__ == "ConfigError"
            cause = str(error) if is_safe else f"invalid content ({type(error).__name__})"
            source = target.kubeconfig or "the Pod's service account"
            raise UserError(f"cannot load Kubernetes credentials from {source}: {cause}") from None

    async def aclose(self) -> None:
        """Close the connections."""
        await self._client.close()

    async def get(self, kind: Kind, name: str) -> Manifest:
        """Read one object."""
        async with self._request():
            return dict(await self._client.request("get", self._kinds[kind], name=name))

    async def create(self, manifest: Manifest) -> Manifest | None:
        """Create an object. Returns it, or None if its name is taken."""
        try:
            async with self._request():
                made = self._kinds[manifest["kind"]](manifest)
                return dict(await self._client.request("post", obj=made, params=_STRICT))
        except Conflict:
            return None

    async def patch(self, kind: Kind, name: str, changes: Manifest) -> None:
        """Apply a JSON merge patch."""
        headers = {"Content-Type": "application/merge-patch+json"}
        async with self._request():
            await self._client.request("patch", self._kinds[kind], changes, name, headers=headers)

    async def delete(self, kind: Kind, name: str) -> None:
        """Delete an object gracefully, if it exists."""
        try:
            async with self._request():
                await self._client.request("delete", self._kinds[kind], name=name)
        except NotFound:
            pass

    async def select(self, kind: Kind, selector: str) -> list[Manifest]:
        """List the objects that match a label selector."""
        params = {"labelSelector": selector, "limit": KUBERNETES_LIST_PAGE}
        async with self._request():
            request = self._client.prepare_request("list", self._kinds[kind], params=params)
            return [dict(each) async for each in self._client.list(request)]

    @asynccontextmanager
    async def _request(self) -> AsyncIterator[None]:
        import httpx2
        from lightkube import ApiError, ConfigError

        server = f"the Kubernetes API at {self._client.config.cluster.server}"
        try:
            async with asyncio.timeout(KUBERNETES_TIMEOUT_S):
                yield
        except ApiError as error:
            status = error.response.status_code
            message = error.status.message or f"HTTP {status}"
            if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status in _TRANSIENT:
                raise Unavailable(f"{server} failed: {message}") from None
            if error.status.reason == "AlreadyExists":  # a contended quota is a 409 too
                raise Conflict(message, reason="exists") from None
            raise (NotFound if status == HTTPStatus.NOT_FOUND else UserError)(message) from None
        except TimeoutError:
            raise Unavailable(f"{server} did not respond in {KUBERNETES_TIMEOUT_S:g} s") from None
        except (httpx2.HTTPError, ConfigError, OSError, ValueError) as error:
            cause = str(error) or type(error).__name__
            raise Unavailable(f"cannot reach {server}: {cause}") from None


@functools.cache
def _resource(kind: str) -> Any:
    """A dictionary-based resource class that stays out of the library's global registry."""
    from lightkube.generic_resource import GenericNamespacedResource, create_api_info

    info = create_api_info("", "v1", kind, f"{kind.lower()}s")
    return type(kind, (GenericNamespacedResource,), {"_api_info": info})


def _load_config(target: Target) -> Any:
    from lightkube import KubeConfig

    if target.kubeconfig:
        return KubeConfig.from_file(target.kubeconfig).get(target.context or None)
    if "KUBERNETES_SERVICE_HOST" not in os.environ:
        raise UserError("this master does not run in a Kubernetes Pod, and no kubeconfig is given")
    return KubeConfig.from_service_account().get()
