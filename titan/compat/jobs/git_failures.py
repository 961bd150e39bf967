"""Git commands of a job that have failed because it did not get the project's repository.

They often run inside `$(…)` or a condition, where an empty answer passes for "no changes". Git's own trace
tells of them wherever they are: in a script, a Makefile or a program. It does not name their folder, and a
test may expect Git to fail in a temporary one. So a question fails a job only if a shell has asked it, or
the job's visible code has.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from titan.compat.jobs.script_texts import code_of_job
from titan.exec.launch.env_vars import GIT_TRACE_FILE, GIT_TRACE_VARIABLE
from titan.exec.launch.script_remarks import taken
from titan.limits import GIT_TRACE_BYTES_MAX
from titan.spec.model import JobSpec

CAUSE: Final = "no_repository"
_OF_FILES: Final = frozenset(("diff", "diff-files", "diff-index", "grep", "ls-files", "status"))
_OF_HISTORY: Final = frozenset(
    (
        "blame",
        "branch",
        "describe",
        "log",
        "remote",
        "rev-list",
        "rev-parse",
        "shortlog",
        "show",
        "tag",
    )
)
# A Git command that reads the repository, in a shell line or a list of arguments.
QUESTION: Final = re.compile(
    r"""\bgit[\s"',\[]+(ls-files|diff(?:-files|-index)?|grep|status|describe|log|remote|rev-parse)\b"""
)
_WITH_VALUE: Final = ("-C", "-c", "--git-dir", "--work-tree", "--namespace")
_SHELL: Final = re.compile(r"(?:ba|da|z|k|a)?sh|g?make|just|.*\.(?:ba)?sh")
_USED: Final = re.compile(rb'\{"event":"(?:start|cmd_ancestry|def_repo|error|exit)"')


class Failure(NamedTuple):
    """`is_check`: a shell or the job's visible code has asked about the project's files."""

    remark: str
    is_check: bool


class _Event(msgspec.Struct):
    event: str
    sid: str
    argv: list[str] = []
    ancestry: list[str] = []
    msg: str = ""
    code: int = 0


@dataclass
class _Process:
    command: str = ""
    names_head: bool = False
    is_of_shell: bool = False
    has_repository: bool = False
    has_answered: bool = False
    errors: list[str] = field(default_factory=list)

    def lacks_repository(self, *, has_own: bool) -> bool:
        """The `.git` that gives a project its version names a promisor remote for what it lacks."""
        if self.has_repository:
            return any("promisor" in one for one in self.errors)
        return bool(self.errors) and not (self.has_answered or has_own)


def watch(env: dict[bytes, bytes], *, output: bytes) -> None:
    """Have Git write its trace, unless the job has its own use for that."""
    env.setdefault(
        GIT_TRACE_VARIABLE, b"%s/%s" % (output.rpartition(b"/")[0], GIT_TRACE_FILE.encode())
    )


def take_failure(root: Path, *, cwd: Path, spec: JobSpec) -> Failure | None:
    """The one that matters most, from the trace in the workspace `root`, which is removed."""
    failed: list[_Process] = []
    with contextlib.suppress(OSError), taken(root / GIT_TRACE_FILE) as trace:
        failed += _with_errors(trace)
    if not failed:
        return None
    has_own = os.path.lexists(cwd / ".git")
    asked = QUESTION.findall(code_of_job(spec, root=cwd))
    found = [
        Failure(
            f"`git {one.command}` needs the repository, which jobs get only with the line !.git in "
            ".titanignore",
            (one.is_of_shell or one.command in asked) and one.command in _OF_FILES,
        )
        for one in failed
        if one.lacks_repository(has_own=has_own)
        and (one.command in _OF_FILES or _asks_history(one, asked))
    ]
    return max(found, key=lambda one: one.is_check, default=None)


def _asks_history(process: _Process, asked: list[str]) -> bool:
    """Many tools only probe whether there is a repository."""
    is_meant = process.is_of_shell or process.command in ("describe", *asked) or process.names_head
    return is_meant and process.command in _OF_HISTORY


def _with_errors(trace: BinaryIO) -> Iterator[_Process]:
    found: dict[str, _Process] = {}
    left = GIT_TRACE_BYTES_MAX
    while line := trace.readline(left):
        left -= len(line)
        if not _USED.match(line):
            continue
        with contextlib.suppress(msgspec.DecodeError):
            event = msgspec.json.decode(line.decode(errors="replace"), type=_Event)
            one = found.setdefault(event.sid, _Process())
            match event.event:
                case "start":
                    one.command, one.names_head = _command(event.argv), "HEAD" in event.argv
                case "cmd_ancestry":
                    one.is_of_shell = any(map(_SHELL.fullmatch, event.ancestry[:1]))
                case "def_repo":
                    one.has_repository = True
                case "error":
                    one.errors.append(event.msg)
                case "exit":
                    one.has_answered = event.code in (0, 1)
                    if not one.errors:
                        del found[event.sid]
    return (one for one in found.values() if one.errors)


def _command(argv: list[str]) -> str:
    words = iter(argv[1:])
    for word in words:
        if word in _WITH_VALUE:
            next(words, "")
        elif not word.startswith("-"):
            return word
    return ""
