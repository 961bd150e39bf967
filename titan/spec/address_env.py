"""The addresses of services within `env`: `${{ services.db }}`, or its `.host` or `.port`.

Only the job's worker knows a stable address. So a reference is declared as a placeholder, which is plain
text to the masters, and can stand beside secrets and other expressions.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from titan.spec.model import UNATTENDED, JobSpec
from titan.spec.service import variable_of

_WHAT: Final = r"([A-Za-z0-9._-]+?)(\.host|\.port|)"
_REFERENCE: Final = re.compile(r"(?<!\$)\$\{\{ *services\." + _WHAT + r" *\}\}")
_PLACEHOLDER: Final = re.compile(f"<titan-service:{_WHAT}>")


def declare(attrs: dict[str, Any]) -> None:
    """Replace the references in a job's attributes, and add their services to its `uses`."""
    env = attrs.get("env") or {}
    names = [name for text in env.values() for name, _ in _REFERENCE.findall(text)]
    if not names:
        return
    attrs["env"] = {key: _REFERENCE.sub(r"<titan-service:\1\2>", text) for key, text in env.items()}
    if attrs.get("type") not in UNATTENDED:
        attrs["uses"] = tuple(dict.fromkeys((*attrs.get("uses", ()), *names)))
        attrs["has_addresses"] = True


def written(env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with their references, as people write them."""
    return {key: _PLACEHOLDER.sub(r"${{ services.\1\2 }}", text) for key, text in env.items()}


def pattern_of(text: str) -> str:
    """Return a regular expression for the text with any addresses in its placeholders."""
    return r"[\w.:%\[\]-]+".join(map(re.escape, _PLACEHOLDER.split(text)[::3]))


def services_in(spec: JobSpec) -> list[str]:
    """Return the services whose addresses have yet to be filled in."""
    texts = (*spec.env.values(), *spec.secrets.values()) if spec.has_addresses else ()
    return [name for text in texts for name, _ in _PLACEHOLDER.findall(text)]


def filled(spec: JobSpec, variables: Mapping[str, str]) -> JobSpec:
    """Fill in the addresses that are among the `TITAN_SERVICE_*` variables."""
    if not spec.has_addresses:
        return spec

    def value_of(found: re.Match[str]) -> str:
        if (address := variables.get(variable_of(found[1]))) is None:
            return found[0]
        host, _, port = address.rpartition(":")
        return {"": address, ".host": host.strip("[]"), ".port": port}[found[2]]

    env, secrets = (
        {key: _PLACEHOLDER.sub(value_of, text) for key, text in each.items()}
        for each in (spec.env, spec.secrets)
    )
    return replace(spec, env=env, secrets=secrets)
