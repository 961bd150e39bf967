"""Serves live configuration for Traefik, Caddy and Prometheus.

These keep their last configuration after an error, which is better than a stale one from a master that
is behind. Reads are therefore consistent by default.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from titan.api.rules import Can
from titan.config import split_address
from titan.errors import UserError
from titan.limits import PROXY_CONNECT_TIMEOUT_S
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint
from titan.wire.messages.discovery import ServiceRoute

_CADDY: Final = "/api/v1/discovery/caddy"
_CADDY_ROUTE: Final = re.compile(r"([\w.-]+)(?:@([\w*.-]+)?(/[\w.~/*-]*)?)?", re.ASCII)
_RETRY: Final = "titan-retry"
_RETRY_ATTEMPTS: Final = (
    32  # concurrent requests share its rotation, so it may repeat a dead replica
)
_TRANSPORT: Final = "titan"
_DIAL_TIMEOUT: Final = f"{PROXY_CONNECT_TIMEOUT_S:g}s"


class ServicesQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`service` selects services by name; without it, all are listed."""

    service: tuple[str, ...] = ()
    consistent: bool = True


class CaddyQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Where Caddy listens, and which requests go to which service."""

    listen: str = ":443"
    route: tuple[str, ...] = ()
    consistent: bool = True


def _selected(api: Api, query: ServicesQuery) -> list[ServiceRoute]:
    return [
        one for one in api.service_routes() if not query.service or one.key.name in query.service
    ]


async def for_traefik(api: Api, call: Call) -> dict[str, Any]:
    """Answer Traefik's HTTP provider."""
    return traefik_config(_selected(api, call.query))


async def for_caddy(api: Api, call: Call) -> dict[str, Any]:
    """Answer Caddy's HTTP config loader. Caddy replaces its whole configuration, including the loader, so
    the answer tells it to repeat this request."""
    request, url = call.request, str(call.request.url)
    if request.host == api.public.host:  # a proxy may have removed the path's prefix
        url = f"{api.public}{_CADDY.lstrip('/')}?{request.rel_url.raw_query_string}"
    loader: dict[str, Any] = {"module": "http", "url": url, "timeout": "5s"}
    if authorization := request.headers.get("Authorization"):
        loader["header"] = {"Authorization": [authorization]}
    query: CaddyQuery = call.query
    return caddy_config(
        api.service_routes(), listen=query.listen, wanted=query.route, loader=loader
    )


async def for_prometheus(api: Api, call: Call) -> list[dict[str, Any]]:
    """Answer Prometheus's `http_sd_configs`."""
    return prometheus_targets(_selected(api, call.query))


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/discovery/traefik", Can.VIEW, for_traefik,
             "Get Traefik's configuration for deployed services", dict[str, Any], ServicesQuery),
    Endpoint("GET", _CADDY, Can.VIEW, for_caddy,
             "Get Caddy's configuration for deployed services", dict[str, Any], CaddyQuery),
    Endpoint("GET", "/api/v1/discovery/prometheus", Can.VIEW, for_prometheus,
             "List deployed services as Prometheus targets", list[dict[str, Any]], ServicesQuery),
)  # fmt: skip


# --- The formats ----------------------------------------------------------------------------------
# Names are job IDs, so they contain nothing that these programs expand.


def traefik_config(routes: Sequence[ServiceRoute]) -> dict[str, Any]:
    """Dynamic configuration with an HTTP and a TCP service for each route. Routers are the user's."""
    # Traefik rejects empty sections and ignores an empty document, so this one is always there.
    http: dict[str, Any] = {"middlewares": {_RETRY: {"retry": {"attempts": _RETRY_ATTEMPTS}}}}
    if not routes:
        return {"http": http}
    http["serversTransports"] = {_TRANSPORT: {"forwardingTimeouts": {"dialTimeout": _DIAL_TIMEOUT}}}
    http["services"], tcp = {}, {}
    for route in routes:
        addresses = [endpoint.address for endpoint in route.endpoints]
        urls = [{"url": f"http://{address}"} for address in addresses]
        http["services"][route.key.name] = {
            "loadBalancer": {"serversTransport": _TRANSPORT} | ({"servers": urls} if urls else {})
        }
        if addresses:
            tcp[route.key.name] = {"loadBalancer": {"servers": [{"address": a} for a in addresses]}}
    return {"http": http} | ({"tcp": {"services": tcp}} if tcp else {})


def caddy_config(
    routes: Sequence[ServiceRoute],
    *,
    listen: str,
    wanted: Sequence[str],
    loader: Mapping[str, Any],
) -> dict[str, Any]:
    """Return a whole configuration, which reloads itself through `loader`. Raises `UserError`.

    `wanted`: `SERVICE[@[HOST][/PATH]]`, in the order in which they are matched.
    """
    if not wanted:
        raise UserError("no route is given", hint="add route=SERVICE or route=SERVICE@HOST")
    if not re.fullmatch(r"[\w.:\[\]-]*:\d+", listen, re.ASCII):
        raise UserError(f"invalid listen address {listen[:100]!r}", hint="e.g. listen=:8080")
    split_address(f"localhost{listen}" if listen.startswith(":") else listen)
    by_name = {str(route.key.name): route for route in routes}
    server = {"listen": [listen], "routes": [_caddy_route(text, by_name) for text in wanted]}
    return {
        "admin": {
            "disabled": True,
            "config": {"persist": False, "load": loader, "load_delay": "1s"},
        },
        "apps": {"http": {"servers": {"titan": server}}},
    }


def _caddy_route(text: str, by_name: Mapping[str, ServiceRoute]) -> dict[str, Any]:
    if (parts := _CADDY_ROUTE.fullmatch(text)) is None:
        raise UserError(f"invalid route {text[:100]!r}", hint="write SERVICE[@[HOST][/PATH]]")
    name, host, path = parts.groups()
    handler: dict[str, Any] = {"handler": "static_response", "status_code": 503}
    if name in by_name and by_name[name].endpoints:
        handler = {
            "handler": "reverse_proxy",
            "upstreams": [{"dial": endpoint.address} for endpoint in by_name[name].endpoints],
            "load_balancing": {
                "selection_policy": {"policy": "round_robin"},
                "try_duration": "5s",
                "try_interval": "10ms",
            },
        }
    match = {kind: [value] for kind, value in (("host", host), ("path", path)) if value}
    return {"handle": [handler], "terminal": True} | ({"match": [match]} if match else {})


def prometheus_targets(routes: Sequence[ServiceRoute]) -> list[dict[str, Any]]:
    """HTTP service discovery: a target for each replica."""
    return [
        {
            "targets": [endpoint.address],
            "labels": {
                "namespace": route.key.namespace,
                "service": route.key.name,
                "__meta_titan_worker": endpoint.worker,
                "__meta_titan_attempt": str(endpoint.attempt),
            },
        }
        for route in routes
        for endpoint in route.endpoints
    ]
