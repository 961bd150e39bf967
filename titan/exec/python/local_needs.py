"""Dynamic dependencies: what the project's own packages require, according to their built metadata.

A `setup.py` or a build hook can read them from any file, so no digest of files tells when they change. Each
attempt builds the metadata anyway, and uses only an environment that has the same requirements.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable
from email.parser import BytesHeaderParser
from pathlib import Path
from urllib.parse import unquote

from titan.project.environment import Declaration, canonical, named_in
from titan.project.toml_files import table


def needs_of(metadata: Iterable[bytes], *, root: Path) -> str:
    """A digest of the requirements in these `METADATA` files, which were built below `root`."""
    packages = {
        canonical(one["Name"] or ""): one for one in map(BytesHeaderParser().parsebytes, metadata)
    }
    places = re.compile("|".join(re.escape(str(one)) for one in (root.resolve(), root)))

    def stable(line: str) -> str:
        name, extras = named_in(line)
        if name in packages:  # its version may change with every commit
            return f"{name} {extras} {line.partition(';')[2]}"
        return places.sub(".", unquote(line))

    needs = {
        name: sorted(stable(str(line)) for line in one.get_all("Requires-Dist", ()))
        for name, one in packages.items()
    }
    return hashlib.sha256(json.dumps(needs, sort_keys=True).encode()).hexdigest()


def is_opaque(declaration: Declaration) -> bool:
    """Whether code computes the dependencies of a project that attempts do not install."""
    pyproject = declaration.pyproject
    if declaration.is_package or declaration.kind not in ("pyproject", "uv"):
        return False
    dynamic = {"dependencies", "optional-dependencies"} & {
        *table(pyproject, "project").get("dynamic", ())
    }
    # The files that setuptools' own table names are part of the declaration.
    return bool(dynamic - table(pyproject, "tool", "setuptools", "dynamic").keys())
