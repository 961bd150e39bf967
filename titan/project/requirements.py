"""Lines of Python requirements: read from the text of a file, and judged.

One environment serves every job that asks for the same lines, so a line must mean the same everywhere:
what names files beside it (`-r`, `-e`, `./package`) is refused. Pure functions of text, but for `read`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from typing import Final

from titan.files.text_files import read_text
from titan.spec.file_names import readable

_COMMENT: Final = re.compile(r"(^|\s+)#.*$")
_LOCAL: Final = re.compile(
    r"^-[rce]|^--(requirement|constraint|editable)\b|^\.{0,2}/|^\.|^file:|@\s*file:"
)
_NOT_REQUIREMENTS: Final = re.compile(r"\[[\w.\[\]-]+\]$|(?:dependencies|channels):$")


def read(path: str | os.PathLike[str]) -> tuple[str, ...]:
    """The requirements in a file. Raises `OSError`, and `InvalidSpec` for what is no text."""
    return lines_of(readable(read_text(path, keep_bytes=True)))


def lines_of(text: str) -> tuple[str, ...]:
    """The requirements in the text of a file: comments gone, continued lines joined, as pip does it."""
    stripped = (_COMMENT.sub("", line).strip() for line in _joined(text.splitlines()))
    return tuple(" ".join(line.split()) for line in stripped if line)


def _joined(lines: Iterable[str]) -> Iterator[str]:
    """A line that ends with a backslash goes on in the next one, unless it is a comment."""
    begun = ""
    for line in lines:
        if line.endswith("\\") and not _COMMENT.match(line):
            begun += line.removesuffix("\\")
            continue
        yield f"{begun} {line}" if _COMMENT.match(line) else f"{begun}{line}"
        begun = ""
    yield begun


def check(lines: Iterable[str]) -> None:
    """Raise `ValueError` for a line that depends on files beside it."""
    for line in lines:
        if _NOT_REQUIREMENTS.match(line):
            raise ValueError(
                f"{line[:100]!r} is not a requirement; for a lock file, pyproject.toml or "
                "environment.yml, use `environment`"
            )
        if _LOCAL.search(line):
            raise ValueError(
                f"requirement {line[:100]!r} refers to a local file; use a package name or a URL, "
                "or select a requirements file with `environment`"
            )


def check_wheels_only(lines: Iterable[str]) -> None:
    """Raise `ValueError` for a line that makes pip run a package's own code to build it."""
    for line in lines:
        name = line.partition("#")[0].split(";")[0].strip()
        is_source = "://" in name and not line.startswith("--") and not name.endswith(".whl")
        if is_source or line.startswith("--no-binary"):
            raise ValueError(
                f"requirement {line[:100]!r} would be built outside of the sandbox; name a wheel"
            )
