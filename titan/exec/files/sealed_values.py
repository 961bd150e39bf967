"""What a job's sealed variables and files hold: credentials, and values that make a file private.

Only a short setting is likely to be in an undeclared file by chance. Sealed files are read from the
bundle, because the job may have changed its copies.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final
from urllib.parse import unquote

from msgspec.structs import replace

from titan.exec.workspaces.projects import Projects
from titan.limits import SEALED_CREDENTIALS_MAX, SEALED_VALUE_CHARS_MIN
from titan.spec.sealed_credentials import credentials_in
from titan.wire.in_threads import undisturbed
from titan.wire.messages import RunAttempt

_KEY: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9+/_-]{31,}")  # a token, or a line of a PEM file
_URL_PASSWORD: Final = re.compile(r"://[^\s:/]*:([^\s/]+)@")


def with_credentials(order: RunAttempt, files: dict[str, tuple[str, ...]]) -> RunAttempt:
    """Return the order with the credentials of its variables, and with those of `files`."""
    variables = {name: order.spec.env[name] for name in order.sealed_names}
    names = tuple(sorted(files, key=lambda name: (len(files[name]), name))[:SEALED_CREDENTIALS_MAX])
    found = dict.fromkeys(chain(credentials_in(variables, ()), *(files[name] for name in names)))
    return replace(order, credentials=tuple(found)[:SEALED_CREDENTIALS_MAX], sealed_files=names)


async def file_credentials(order: RunAttempt, projects: Projects) -> dict[str, tuple[str, ...]]:
    """Return the credentials of each sealed file that has any, and remember them with the project."""
    project = await projects.get(order.bundle, order.bundle_times)
    names = [name for name, item in project.items.items() if item.is_sealed]

    def search() -> dict[str, tuple[str, ...]]:
        texts = ((name, b"".join(one).decode(errors="replace")) for name, one in read())
        return {name: found for name, text in texts if (found := credentials_in({}, [text]))}

    async with projects.contents(project, names, keys=order.sealing_keys) as read:
        project.credentials[order.sealing_keys] = await undisturbed(search)
    return project.credentials[order.sealing_keys]


async def sealed_values(order: RunAttempt, projects: Projects) -> list[bytes]:
    """Return what makes an undeclared file private."""
    values = {order.spec.env[name] for name in order.sealed_names}
    if order.sealing_keys:
        project = await projects.get(order.bundle, order.bundle_times)
        names = [name for name, item in project.items.items() if item.is_sealed]
        async with projects.contents(project, names, keys=order.sealing_keys) as read:
            values |= await undisturbed(lambda: {it for _, one in read() for it in _values(one)})
    passwords = {it for one in values for it in _URL_PASSWORD.findall(one)}
    values |= {*passwords, *map(unquote, passwords)}
    long = (one for one in map(str.strip, values) if len(one) >= SEALED_VALUE_CHARS_MIN)
    forms = {form for one in (*long, *order.credentials) for form in (one, json.dumps(one)[1:-1])}
    return [one.encode(errors="surrogateescape") for one in forms]


def _values(chunks: Iterable[bytes | memoryview]) -> Iterator[str]:
    from dotenv.parser import parse_stream  # slow to import

    text = b"".join(chunks).decode(errors="surrogateescape")
    for line in parse_stream(io.StringIO(text)):
        if line.value is not None:
            yield line.value
        elif line.key or line.error:  # It is no setting, so the file is a key or a store.
            yield text
            yield from _KEY.findall(line.original.string.replace("\\n", "\n"))
