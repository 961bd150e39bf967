"""Which variables the build of a project reads. Passing it all would rebuild it for each job of a sweep."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Final

from titan.limits import ENVIRONMENT_FILES_BYTES_MAX

OF_BACKENDS: Final = re.compile(  # in every edition
    r"CC|CXX|C(?:XX|PP)?FLAGS|LDFLAGS|CMAKE_ARGS|SETUPTOOLS_SCM_PRETEND_\w+|PDM_BUILD_SCM_VERSION"
    r"|(?:UV|POETRY)_DYNAMIC_VERSIONING_\w+"
)
_OF_TOOLS: Final = re.compile(
    r"(?:HATCH_BUILD|SKBUILD|CMAKE|MESON|MATURIN|PYO3|SETUPTOOLS|CYTHON|MYPYC)_\w+|RUSTFLAGS"
)
# The worker and its installers have their own rules for these.
RESERVED: Final = re.compile(r"(?:UV|PIP|PDM|POETRY|TITAN)_\w+|PATH|HOME|TMPDIR|VIRTUAL_ENV")
# A pattern of file names, and the expression that finds the names of variables in those files.
DECLARED_VARIABLES: Final = {
    "pyproject.toml": r"\benv(?:[.:]| *= *[\"'])(\w+)",
}


def read_by_build(
    names: Collection[str],
    *,
    folders: Iterable[Path],
    searched: Mapping[str, str] = DECLARED_VARIABLES,
) -> set[str]:
    """Select the variables of build tools, and those that a folder's `searched` files name. Blocks."""
    found = {one for one in names if OF_BACKENDS.fullmatch(one) or _OF_TOOLS.fullmatch(one)}
    others = {one for one in names if not RESERVED.fullmatch(one)} - found
    for folder in folders if others else ():
        for file, use in (
            (one, use) for glob, use in searched.items() for one in folder.glob(glob)
        ):
            with contextlib.suppress(OSError, RuntimeError):
                is_own = file.resolve().is_relative_to(folder.resolve()) and file.is_file()
                if is_own and file.stat().st_size <= ENVIRONMENT_FILES_BYTES_MAX:
                    found |= others & {*re.findall(use, file.read_text(errors="replace"))}
    return found
