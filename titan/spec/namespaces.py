"""Names of namespaces, and qualified names: how a name in a namespace is filed in the state.

The state has one table for each noun. A name of the default namespace is its own key there, so what older
versions wrote stays as it is. Any other is `MARK`, the namespace, a slash and the name. Qualified names
never leave the masters: see `titan/fsm/namespaces/`.
"""

from __future__ import annotations

import re
from typing import Final

from titan.errors import UserError
from titan.ids import DEFAULT_NAMESPACE

SINCE: Final = 6  # the version of the cluster from which on every master knows namespaces
VARIABLE: Final = "TITAN_NAMESPACE"
MARK: Final = "\ufdd0"  # a noncharacter: Unicode keeps these for the internal use of programs

_NAME: Final = r"[a-z0-9][a-z0-9_-]{0,62}"


def why_not_namespace(name: str) -> str:
    """Why no namespace can be called that; "" when one can."""
    if re.fullmatch(_NAME, name):
        return ""
    return (
        f"{name[:100]!r} cannot name a namespace: 1 to 63 characters of a-z 0-9 _ -, "
        "the first a letter or digit"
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
    return text.replace(f"{MARK}{namespace}/", "")


def in_address(address: str, namespace: str) -> str:
    """The address of a route or a page, in the namespace."""
    if namespace == DEFAULT_NAMESPACE:
        return address
    return f"{address}{'&' if '?' in address else '?'}namespace={namespace}"


def as_option(namespace: str) -> str:
    """What a command in a hint needs behind it to work in the namespace."""
    return "" if namespace == DEFAULT_NAMESPACE else f" --namespace {namespace}"
