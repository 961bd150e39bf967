"""The credentials in a job's sealed variables and files, and what makes a file private.

Sealed files are read from the bundle, because the job may have changed its copies.
"""

from __future__ import annotations

import json
import re
from itertools import chain
from typing import Final

from msgspec.structs import replace

from titan.exec.workspaces.projects import Projects
from titan.limits import SEALED_CREDENTIALS_MAX, SEALED_VALUE_CHARS_MIN
from titan.spec.sealed_credentials import credentials_in
from titan.wire.in_threads import undisturbed
from titan.wire.messages import RunAttempt

_SETTING: Final = re.compile(r"""(?:export)?[\s"']*([\w.-]+)["' ]*[=:]""")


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


async def sealed_values(order: RunAttempt, projects: Projects) -> dict[bytes, str]:
    """Return what makes an undeclared file private, with its origin: credentials, and whole files."""
    texts: dict[str, str] = {}
    if order.sealing_keys:
        project = await projects.get(order.bundle, order.bundle_times)
        names = [name for name, item in project.items.items() if item.is_sealed]
        async with projects.contents(project, names, keys=order.sealing_keys) as read:
            contents = await undisturbed(lambda: [(name, b"".join(one)) for name, one in read()])
        texts = {name: one.decode(errors="surrogateescape").strip() for name, one in contents}
    return await undisturbed(_with_origins, order, texts)


def _with_origins(order: RunAttempt, texts: dict[str, str]) -> dict[bytes, str]:
    variables = "\n".join(f"{name}={order.spec.env[name]}" for name in order.sealed_names)
    found = {one: _origin(one, {"env_file": variables, **texts}) for one in order.credentials}
    found |= {one: name for name, one in texts.items() if len(one) >= SEALED_VALUE_CHARS_MIN}
    return {
        form.encode(errors="surrogateescape"): origin
        for one, origin in found.items()
        for form in (one, json.dumps(one)[1:-1])
    }


def _origin(credential: str, texts: dict[str, str]) -> str:
    for file, text in texts.items():
        if (at := text.find(credential)) >= 0:
            name = _SETTING.match(text, text.rfind("\n", 0, at) + 1, at)
            return f"{name[1]} of {file}" if name else file
    return "a credential"
