"""Packs the running Titan as a wheel, so that hosts get the same code without a package index."""

from __future__ import annotations

import base64
import hashlib
import io
import re
import sys
import zipfile
from importlib import metadata
from pathlib import Path
from typing import Final, NamedTuple

import titan
from titan.common.extras import EXTRAS, OF_MASTERS

DISTRIBUTION: Final = "titan-cluster"
_PACKAGES: Final = ("titan", "titan_sdk")
_WHEEL: Final = b"Wheel-Version: 1.0\nGenerator: titan\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


class Release(NamedTuple):
    """What a host needs to install this Titan."""

    id: str  # changes with the code, its dependencies and the Python version
    python: str  # such as 3.12
    wheel_name: str
    wheel: bytes
    constraints: bytes  # the versions of its dependencies on this master
    extras: tuple[str, ...] = ()  # what this master has beyond the dependencies, as requirements


def pack_release(*, with_extras: bool = False) -> Release:
    """Reads and compresses the installed package, always into the same bytes. Blocks."""
    distribution = metadata.distribution(DISTRIBUTION)
    stem = f"titan_cluster-{distribution.version}"
    root = Path(titan.__file__).parent.parent
    files = {
        path.relative_to(root).as_posix(): path.read_bytes()
        for package in _PACKAGES
        for path in sorted((root / package).rglob("*"))
        if path.is_file() and "__pycache__" not in path.relative_to(root).parts
    }
    for name in ("METADATA", "entry_points.txt"):
        files[f"{stem}.dist-info/{name}"] = (distribution.read_text(name) or "").encode()
    files[f"{stem}.dist-info/WHEEL"] = _WHEEL
    record = "".join(f"{name},sha256={_digest(data)},{len(data)}\n" for name, data in files.items())
    files[f"{stem}.dist-info/RECORD"] = f"{record}{stem}.dist-info/RECORD,,\n".encode()
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, data in files.items():
            member = zipfile.ZipInfo(name)  # without the time of day
            member.external_attr = 0o644 << 16
            archive.writestr(member, data, zipfile.ZIP_DEFLATED, compresslevel=1)
    names = [_name_in(EXTRAS[extra]) for extra in OF_MASTERS if with_extras]
    extras = tuple(name for name in names if any(metadata.distributions(name=name)))
    python = "{}.{}".format(*sys.version_info)
    constraints = _constraints([*(distribution.requires or ()), *extras])
    digest = hashlib.sha256((record + constraints + python).encode()).hexdigest()[:12]
    return Release(
        id=f"{distribution.version}-{digest}",
        python=python,
        wheel_name=f"{stem}-py3-none-any.whl",
        wheel=packed.getvalue(),
        constraints=constraints.encode(),
        extras=extras,
    )


def _digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()


def _name_in(requirement: str) -> str:
    return re.split(r"[^\w.-]", requirement, maxsplit=1)[0]


def _constraints(pending: list[str]) -> str:
    versions: dict[str, str] = {}
    while pending:
        name = _name_in(requirement := pending.pop())
        if name in versions or re.search(r"\bextra\s*==", requirement):
            continue
        try:
            found = metadata.distribution(name)
        except metadata.PackageNotFoundError:
            continue  # for another platform or Python
        versions[name] = found.version.partition("+")[0]  # an index has no local versions
        pending += found.requires or ()
    if "cryptography" in versions:  # Intel Macs need an older release: see pyproject.toml.
        versions["cryptography"] += ' ; sys_platform != "darwin" or platform_machine != "x86_64"'
    return "".join(f"{name}=={version}\n" for name, version in sorted(versions.items()))
