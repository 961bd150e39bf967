"""Endpoints that are no verb's, and only pass their arguments on to one command or query.

The permission comes from the message's class. Every parameter of the path, the query string and the body
goes to the field of its name, and one that has no such field fails at import.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Literal, get_origin

import msgspec

from titan.api.base import ClientCommand, Query
from titan.api.operations.declarations import Changed
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, NoQuery, Page, ReadQuery
from titan.master.http.operations import Planned, commit, with_plan


def reads(
    path: str,
    message: type[Query],
    about: str,
    answers: Any,
    query: type[msgspec.Struct] = NoQuery,
    *,
    renamed: Mapping[str, str] | None = None,
    role_in: Literal["requested", "any", "default"] = "requested",
) -> Endpoint:
    """A GET that answers with the query's view, or with its rows if `answers` is a `Page`."""
    build = _builder(message, path, query=query, body=None, renamed=renamed or {})
    is_page = get_origin(answers) is Page

    async def serve(api: Api, call: Call) -> Any:
        found = await api.history.answer(build(call))
        return Page(found) if is_page else found

    return Endpoint("GET", path, message.permission, serve, about, answers, query, role_in=role_in)


def writes(
    method: str,
    path: str,
    message: type[ClientCommand],
    about: str,
    answer: type[Changed],
    *,
    query: type[msgspec.Struct] = NoQuery,
    body: Any = None,
    renamed: Mapping[str, str] | None = None,
    role_in: Literal["requested", "any", "default"] = "requested",
) -> Endpoint:
    """An endpoint that commits the command. It has a plan if its body is `Planned`."""
    build = _builder(message, path, query=query, body=body, renamed=renamed or {})

    async def serve(api: Api, call: Call) -> Any:
        return await commit(api, call, build(call), answer)

    answers = with_plan(answer) if body and issubclass(body, Planned) else answer
    permission = message.rules.permission
    return Endpoint(method, path, permission, serve, about, answers, query, body, role_in=role_in)


def _builder(
    message: type[msgspec.Struct],
    path: str,
    *,
    query: type[msgspec.Struct],
    body: type[msgspec.Struct] | None,
    renamed: Mapping[str, str],
) -> Callable[[Call], Any]:
    """`renamed` maps a parameter to the message's field where their names differ."""
    own = (
        ReadQuery.__struct_fields__ + Planned.__struct_fields__
    )  # The server itself acts on these.
    in_query = [one for one in query.__struct_fields__ if one not in own]
    in_body = [one for one in body.__struct_fields__ if one not in own] if body else []
    names = (*re.findall(r"\{(\w+)", path), *in_query, *in_body)
    fields = [renamed.get(name, name) for name in names]
    if len(set(fields) & set(message.__struct_fields__)) != len(names):
        raise TypeError(f"{path}: {message.__name__} needs one field for each of {fields}")

    def build(call: Call) -> Any:
        given = {
            **call.path,
            **{name: getattr(call.query, name) for name in in_query},
            **{name: getattr(call.body, name) for name in in_body},
        }
        return message(**{renamed.get(name, name): value for name, value in given.items()})

    return build
