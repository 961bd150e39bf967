"""For `titan init`: what the tests of a project need from its repository."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
from itertools import islice
from pathlib import Path
from typing import Final

from titan.cli import output
from titan.limits import BUNDLE_FILES_MAX
from titan.project.files_above import named_above
from titan.project.git_repository import QUESTION, RULE, is_sent
from titan.project.ignore import walk
from titan.project.script_texts import with_scripts

_TEST: Final = re.compile(r"(?:^|[/_.])(?:(?:conf)?tests?|spec)(?:[/_.].*)?\.(?:py|sh|[cm]?[jt]s)$")
_TOOL: Final = re.compile(r"pre-commit run|remark-(?:validate-links|preset-wooorm)")  # they run Git
_GIT_TIMEOUT_S: Final = 30
_LOGIN: Final = re.compile(rb"(?i)https?://[^/\s]*@|extraheader|pass|token")


def send_repository(folder: Path, *, pipeline: str) -> None:
    """Add the rule to `.titanignore`, or say why not. `pipeline`: the text of its file."""
    if not (folder / ".git").exists() or is_sent(folder) or not _uses_git(folder, pipeline):
        return
    file, config = folder / ".titanignore", folder / ".git/config"
    rules = file.read_bytes() if file.exists() else b""
    is_utf16 = b"\0" in rules
    if is_utf16 or not config.is_file() or _LOGIN.search(config.read_bytes()):
        advice = f"if its configuration has no credentials, add the line {RULE} to {file}"
        output.say(f"warning: the tests may need the Git repository; {advice}", err=True)
        return
    file.write_bytes(b"\n".join((*rules.splitlines(), RULE.encode(), b"")))
    output.say(
        f"the tests use Git, so added {RULE} to {file}: runs upload the repository with its history",
        err=True,
    )


def above_test_data(folder: Path) -> Path:
    """The folder that holds this one, and the tracked files that its tests name."""
    names = (name for name, _ in islice(walk(folder, missing=[]), BUNDLE_FILES_MAX))
    named = named_above(folder, filter(_TEST.search, names))
    return Path(os.path.commonpath([folder, *(one for one in named if _is_tracked(one, folder))]))


def _is_tracked(path: Path, folder: Path) -> bool:
    words = ["git", "--literal-pathspecs", "ls-files", "--", str(path)]
    with contextlib.suppress(OSError, subprocess.SubprocessError):
        done = subprocess.run(
            words, cwd=folder, capture_output=True, timeout=_GIT_TIMEOUT_S, check=True
        )
        return bool(done.stdout)
    return False


def _uses_git(folder: Path, pipeline: str) -> bool:
    code = with_scripts(pipeline.partition("\njobs:")[2], root=folder)
    if QUESTION.search(code) or _TOOL.search(code):
        return True
    for name, _ in islice(walk(folder, missing=[]), BUNDLE_FILES_MAX):
        with contextlib.suppress(OSError):
            if _TEST.search(name) and QUESTION.search((folder / name).read_text(errors="replace")):
                return True
    return False
