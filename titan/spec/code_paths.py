"""The project files that a job names itself. They count for its cache key and for deploys."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from titan.spec.conditions import ITEM
from titan.spec.expressions import Expression, parse
from titan.spec.model import JobSpec
from titan.spec.portable import to_int
from titan.spec.templates import Source, split

# Replay depends on this list, so a change needs a version gate.
_ENVIRONMENT_FILES: Final = (
    *("uv.lock", "poetry.lock", "pylock.toml", "pyproject.toml", "setup.py", "setup.cfg"),
    *("requirements.txt", "environment.yml", "environment.yaml", ".python-version"),
)
# What a tool reads although its command does not name it. Only editions 1 and 2 use this.
READ_BY_TOOL: Final = {
    **dict.fromkeys(("make", "gmake"), ("Makefile", "makefile", "GNUmakefile", "*.mk")),
    **dict.fromkeys(("npm", "npx", "pnpm", "yarn", "bun"), ("package.json",)),
    **dict.fromkeys(("uv", "poetry", "pdm", "hatch"), ("pyproject.toml",)),
    **dict.fromkeys(("gradle", "gradlew"), ("*.gradle", "*.gradle.kts")),
    **dict.fromkeys(("mvn", "mvnw"), ("pom.xml",)),
    "just": ("justfile", "Justfile", ".justfile"),
    "cmake": ("CMakeLists.txt", "*.cmake"),
    "ninja": ("*.ninja",),
    "cargo": ("Cargo.toml", "Cargo.lock"),
    "go": ("go.mod",),
    "tox": ("tox.ini", "tox.toml"),
    "nox": ("noxfile.py",),
}
_WORD: Final = re.compile(rb"[^\s\"'`;&|<>()=]+")
_QUOTE: Final = re.compile(r"[\"']")
_MARK: Final = re.compile("\0([0-9]+)\0")
_PATH_CHARS_MAX: Final = 1024


def code_paths(spec: JobSpec) -> tuple[str, ...]:
    """Return the paths that the job itself may name: its script or module, and its command's words."""
    texts = *spec.argv, *spec.args
    setup = b"" if spec.setup is None else spec.setup.run.encode()
    words = *texts, *_WORD.findall(b" ".join((spec.shell, *texts, setup)))
    paths = [spec.file, spec.requirements_file, spec.stdin]
    paths += [word.decode(errors="replace").removeprefix("./") for word in words]
    if spec.environment is not None:
        source = spec.environment.source
        folders = dict.fromkeys(("", f"{source}/", "".join(source.rpartition("/")[:2])))
        paths += [source, *(f"{folder}{name}" for folder in folders for name in _ENVIRONMENT_FILES)]
    for function in () if spec.call is None else (spec.call, spec.call.setup):
        if function is None:
            continue
        module = function.module.replace(".", "/")
        paths.append(function.path)
        paths += [
            f"{root}{module}{end}" for root in ("", "src/") for end in (".py", "/__init__.py")
        ]
    return tuple(dict.fromkeys(filter(None, paths)))


def named_paths(spec: JobSpec, value_of: Callable[[Expression], Any]) -> list[str]:
    """Return the paths that values may name: the words of its command that hold an expression, and its
    item, which a script can read from the environment. Raises `ExpressionError`."""
    found = (
        list(_texts_in(value_of(parse("item")))) if spec.instance_of and ITEM in spec.env else []
    )
    for text in (spec.shell, *spec.argv, *spec.args) if spec.expressions else ():
        found += _filled_words(text.decode(errors="replace").replace("\0", ""), value_of)
    return [one.removeprefix("./") for one in found if 0 < len(one) <= _PATH_CHARS_MAX]


def _filled_words(text: str, value_of: Callable[[Expression], Any]) -> Iterator[str]:
    """Words are told apart before values are put in, because a value may contain spaces."""
    parts = split(text)
    values = {at: value_of(parse(one)) for at, one in enumerate(parts) if isinstance(one, Source)}
    marked = "".join(f"\0{at}\0" if at in values else one for at, one in enumerate(parts))
    words = _WORD.findall(f"{marked} {_QUOTE.sub('', marked)}".encode())
    for word in (marked, *(one.decode() for one in words)):
        if "\0" in word:
            yield _MARK.sub(lambda mark: str(values[to_int(mark[1])])[: _PATH_CHARS_MAX + 1], word)


def _texts_in(value: Any) -> Iterator[str]:
    """A text itself, or those of a list or of a matrix's combination."""
    parts = (
        value.values() if isinstance(value, dict) else value if isinstance(value, list) else [value]
    )
    return (str(one) for one in parts if isinstance(one, str))
