"""What a shell has made of a job that its author may not expect: for people, never for a decision.

A shell goes on after a line that has failed, and takes the line ends of Windows for text. The last failed
line of a `command` of several lines, or of a `.sh` file, is noted by an ERR trap, which bash sets before it
reads them: the text, its line numbers and its own traps stay as they are. Subshells, functions, conditions,
`||` and `!` do not set it off, and what asks a question may be answered with no. Other shells note nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import Final

from titan.exec.launch.shebang import SHELLS, shebang_of
from titan.spec.model import JobSpec

_START_FILE: Final = os.fsencode(Path(__file__).with_name("note_failed_line.sh"))
_BASH_ENV: Final = b"BASH_ENV"
_NOTE_SUFFIX: Final = ".line"
_NOTE_BYTES_MAX: Final = 4096
_NUMBER: Final = re.compile(rb"\d+")
_LOOKED_AT_BYTES: Final = 4096  # who saves one line with the line ends of Windows does so with all
_WINDOWS: Final = b"\r\n"
_EXCEPTION: Final = re.compile(r"[A-Za-z_][\w.]*(?:: .*)?")
_FRAME: Final = '  File "'


def watch(spec: JobSpec, env: dict[bytes, bytes], *, cwd: Path) -> None:
    """Have the job's bash note lines that fail."""
    if not _has_lines(spec) or _BASH_ENV in env or _is_expanded(_START_FILE):
        return
    if _is_for_bash(_head(cwd / spec.file) if spec.file else spec.shell):
        env[_BASH_ENV] = _START_FILE


def remark_on(spec: JobSpec, *, cwd: Path, output: Path, exit_code: int) -> str:
    """What to say of a job that has ended; "" when there is nothing."""
    if _has_windows_lines(spec, cwd):
        return f"{spec.file or 'its command'} has Windows line endings (CRLF), which shells do not support"
    if not _has_lines(spec):
        return ""
    status, line = _take_note(output.with_name(output.name + _NOTE_SUFFIX))
    if line and spec.strict:
        return f"line {line} of its command failed" if exit_code else ""
    if not line or status == exit_code:
        return ""  # it was the last one
    if spec.file:
        return f"line {line} of {spec.file} exited with {status} and the script continued"
    return f"line {line} exited with {status} and the command continued"


def _is_for_bash(text: bytes) -> bool:
    """Whether a script is run by bash, as those for `sh` are."""
    return shebang_of(text).program in (b"", b"sh", b"bash")


def _has_lines(spec: JobSpec) -> bool:
    """Whether it is a script of a shell with more than one line, as far as the declaration tells."""
    is_text = b"\n" in spec.shell and b"\n" in spec.shell.strip()
    return spec.type == "run" and (is_text or spec.file.endswith(".sh"))


def _head(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(_LOOKED_AT_BYTES)
    except OSError:
        return b""  # not there, or it has removed itself


def _is_expanded(path: bytes) -> bool:
    """Whether bash would take something in the path for an expression."""
    return any(char in path for char in b"$`\\")


def _has_windows_lines(spec: JobSpec, cwd: Path) -> bool:
    if not spec.file:
        return _WINDOWS in spec.shell and _is_for_bash(spec.shell)
    if spec.file.endswith(".py"):
        return False  # Python takes them for what they are
    head = _head(cwd / spec.file)
    is_shell = shebang_of(head).program in SHELLS or spec.file.endswith(".sh")
    return _WINDOWS in head and is_shell


def _take_note(path: Path) -> tuple[int, int]:
    """Status and number of the line that was noted; zeros when none was."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return 0, 0
    try:
        status, line, *callers = map(int, _NUMBER.findall(os.read(fd, _NOTE_BYTES_MAX)))
        # In a function or a file the line counts in which that was called; 0 called the script itself.
        outer = [caller for caller in callers if caller]
        return status, outer[-1] if outer else line
    except (OSError, ValueError):
        return 0, 0
    finally:
        os.close(fd)
        with contextlib.suppress(OSError):
            path.unlink()


def exception_in(log: str) -> str:
    """The last line, when it is that of a traceback; "" of everything else."""
    *above, last = log.splitlines() or [""]
    if above and last.startswith("hint: "):  # the note of one of Titan's own errors
        last = above.pop()
    if _EXCEPTION.fullmatch(last) is None:
        return ""  # also a message of several lines, which may be what was printed afterwards
    for line in reversed(above):
        if line.startswith(_FRAME):
            return last
        if not line.startswith(" "):
            break
    return ""
