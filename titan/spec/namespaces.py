"""Names of namespaces, and qualified names: how a name in a namespace is filed in the state.

The state has one table for each noun. A name of the default namespace is its own key there, so what older
versions wrote stays as it is. Any other is `MARK`, the namespace, a slash and the name. Qualified names
never leave the masters: see `titan/fsm/namespaces/`.
"""

from __future__ import annotations

__lazy_modules__ = ["titan.spec.messages", "titan.spec.portable"]

import re
from collections.abc import Iterable, Mapping
from typing import Final

from titan.errors import UserError
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import NAMESPACES_MAX
from titan.spec.messages import msg
from titan.spec.portable import quoted

VARIABLE: Final = "TITAN_NAMESPACE"
ALL: Final = "*"  # in rights: every namespace that is not named
PARAMETER: Final = "namespace"  # of the query string of every route and page
MARK: Final = "\ufdd0"  # a noncharacter: Unicode keeps these for the internal use of programs

_ROLES: Final = ("viewer", "submitter", "operator")  # an admin is one of the whole cluster
_NAME: Final = r"[a-z0-9][a-z0-9_-]{0,62}"


def why_not_namespace(name: str) -> str:
    """Why no namespace can be called that; "" when one can."""
    if re.fullmatch(_NAME, name):
        return ""
    return msg(
        "invalid namespace name {}: use 1 to 63 characters of a-z 0-9 _ -, starting with a letter "
        "or digit",
        quoted(name[:100]),
    )


def checked_namespace(name: str) -> str:
    """The name itself. Raises `UserError`."""
    if problem := why_not_namespace(name):
        raise UserError(problem)
    return name


def qualified(namespace: str, name: str) -> str:
    """The key of a name. Whatever the name is, it is no key of another namespace; "" stays ""."""
    if not name or (namespace == DEFAULT_NAMESPACE and name[0] != MARK):
        return name
    return f"{MARK}{namespace}/{name}"


def prefix_of(namespace: str) -> str:
    """What the qualified names of a namespace begin with."""
    return "" if namespace == DEFAULT_NAMESPACE else f"{MARK}{namespace}/"


def namespace_of(key: str) -> str:
    """The namespace of a qualified name."""
    return key[1:].partition("/")[0] if key[:1] == MARK else DEFAULT_NAMESPACE


def plain(key: str) -> str:
    """The name as it is known inside its namespace."""
    return key.partition("/")[2] if key[:1] == MARK else key


def spelt(key: str) -> str:
    """`research/nightly`: for logs and whoever looks after the whole cluster."""
    return key.removeprefix(MARK)


def plain_text(text: str, namespace: str) -> str:
    """A text in which names of the namespace are plain."""
    return text.replace(prefix_of(namespace), "")


def in_address(address: str, namespace: str) -> str:
    """The address of a route or a page, in the namespace."""
    if namespace == DEFAULT_NAMESPACE:
        return address
    return f"{address}{'&' if '?' in address else '?'}{PARAMETER}={namespace}"


def as_option(namespace: str) -> str:
    """What a command in a hint needs behind it to work in the namespace."""
    return "" if namespace == DEFAULT_NAMESPACE else f" --namespace {namespace}"


def read_roles(texts: Iterable[str]) -> dict[str, str]:
    """`research`, `prod=viewer`, `*=viewer` by namespace; "" is the person's own. A mapping has the
    same meaning. Raises `UserError`."""
    if isinstance(texts, Mapping):
        texts = [f"{name}={role or ''}" for name, role in texts.items()]
    roles = {}
    for part in (texts if isinstance(texts, str) else ",".join(texts)).split(","):
        if part.strip():
            name, _, role = part.partition("=")
            roles[name.strip()] = role.strip()
    if problem := why_not_roles(roles):
        raise UserError(problem)
    return roles


def why_not_roles(roles: Mapping[str, str]) -> str:
    """What is wrong with roles by namespace; "" when nothing is."""
    if len(roles) > NAMESPACES_MAX:
        return msg("permissions can list at most {} namespaces", NAMESPACES_MAX)
    for name, role in roles.items():
        if name != ALL and (problem := why_not_namespace(name)):
            return problem
        if role and role not in _ROLES:
            return msg(
                "a role in a namespace must be one of {}, not {}",
                ", ".join(_ROLES),
                quoted(role[:50]),
            )
    return ""


def written_roles(roles: Mapping[str, str]) -> tuple[str, ...]:
    """As `read_roles` reads them."""
    return tuple([f"{name}={role}" if role else name for name, role in roles.items()])
