"""The visible code of a command: its own text, and that of the project's scripts that it leads to."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import Final

from titan.limits import SCRIPT_LOOKED_AT_BYTES, SCRIPT_PATHS_TRIED_MAX
from titan.spec.code_paths import READ_BY_TOOL, code_paths
from titan.spec.model import JobSpec

_WORD: Final = re.compile(r"\w[\w./-]*|\.\w[\w./-]*")
_FOLDER: Final = re.compile(r"(?:\bcd|-C) +([\w./-]+)")
_SCRIPT: Final = re.compile(r"\.(?:(?:ba)?sh|py|[cm]?[jt]s|rb|pl|R|mk)$")
_OF_TOOLS: Final = frozenset(name for names in READ_BY_TOOL.values() for name in names)
_BUILD_SCRIPTS: Final = ("setup*.py", "*build*.py", "*build*/*.py", "*/*build*.py", "build.rs")
VARIABLES_IN_BUILD_SCRIPTS: Final = {
    **dict.fromkeys(_BUILD_SCRIPTS, r"[\"'](\w+)[\"']"),
    "CMakeLists.txt": r"ENV\{(\w+)",
}


def code_of_job(spec: JobSpec, *, root: Path) -> str:
    """`with_scripts` for what the job runs."""
    command = os.fsdecode(b" ".join((spec.shell, *spec.argv, *spec.args)))
    files = code_paths(spec) if spec.call else [spec.file]
    return with_scripts("\n".join((command, *files)), root=root)


def with_scripts(command: str, *, root: Path) -> str:
    """The command, and the scripts, modules and build files that it or one of them names. Blocks."""
    texts, tried = [("", command)], set[str]()
    for folder, text in texts:
        folders = dict.fromkeys(("", folder, *_FOLDER.findall(text)))
        words = dict.fromkeys(_WORD.findall(text))
        for path in (f"{at or '.'}/{one}" for it in words for one in _files(it) for at in folders):
            if len(tried) == SCRIPT_PATHS_TRIED_MAX:
                break
            if path not in tried and (script := _script(f"{root}/{path}", root)):
                texts.append((os.path.normpath(path).rpartition("/")[0], script))
            tried.add(path)
    return "\n".join(text for _, text in texts)


def _files(word: str) -> tuple[str, ...]:
    """The last part of a path stands for `$HERE/build.sh`."""
    module = f"{word.replace('.', '/')}.py"
    return word, word.rpartition("/")[2], module, *READ_BY_TOOL.get(word, ())


def _script(name: str, root: Path) -> str:
    with contextlib.suppress(OSError):
        if os.path.isfile(name) and (path := Path(name)).resolve().is_relative_to(root.resolve()):  # noqa: PTH113 - faster
            with path.open("rb") as file:
                head = file.read(SCRIPT_LOOKED_AT_BYTES)
            if head.startswith(b"#!") or _SCRIPT.search(name) or path.name in _OF_TOOLS:
                return os.fsdecode(head)
    return ""
