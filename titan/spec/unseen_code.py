"""Whether a job may run code that is neither in its declaration nor in its project.

Such code can read any variable, so when in doubt the answer is yes. Only editions 1 and 2 ask, and the
answers are frozen, because the state machine replays old logs with them.
"""

from __future__ import annotations

import re
from typing import Final

from titan.spec.model import JobSpec

_EXPRESSION: Final = re.compile(rb"\$\{\{.*?\}\}", re.DOTALL)
_LITERAL: Final = re.compile(rb"""\\.|'[^']*'|"(?:[^"`$\\]|\\.|\$(?!\())*"|[<>]&""", re.DOTALL)
_BETWEEN_COMMANDS: Final = re.compile(rb"[;&|()`\n]")
_BEFORE_PROGRAM: Final = frozenset(
    (b"if", b"then", b"elif", b"else", b"fi", b"while", b"do", b"done", b"!", b"{", b"}", b"exec")
)
_INTERPRETERS: Final = frozenset((b"python", b"python3", b"node"))
# These do nothing that depends on a variable of Titan's.
_PLAIN: Final = re.compile(
    rb"(?:echo|printf|cat|cp|mv|rm|mkdir|touch|ls|tee|head|tail|sort|uniq|wc|cut|tr|grep|test|\[\[?"
    rb"|true|false|exit|sleep|tar|gzip|gunzip|unzip|sha256sum|md5sum|date|seq|basename|dirname|set -[a-z]+"
    rb"|npm (?:ci|install)|pip3? install|uv sync)(?: |$)"
)


def may_run_unseen(spec: JobSpec, *, has_project: bool) -> bool:
    """A script or function of the project is seen, as is a command of those and of plain utilities.
    A shell script is not: its purpose is to run other programs."""
    if spec.image or spec.file.endswith((".sh", ".bash")):
        return True
    if spec.file or spec.call is not None:
        return False
    if spec.argv:
        return not _is_seen(list(spec.argv), has_project=has_project)
    shell = _EXPRESSION.sub(b"?", spec.shell) if spec.expressions else spec.shell  # one word each
    commands = _BETWEEN_COMMANDS.split(_LITERAL.sub(b"?", shell))
    return not all(_is_seen(one.split(), has_project=has_project) for one in commands)


def _is_seen(words: list[bytes], *, has_project: bool) -> bool:
    words = words[next((at for at, one in enumerate(words) if one not in _BEFORE_PROGRAM), 0) :]
    if _BEFORE_PROGRAM.issuperset(words) or _PLAIN.match(b" ".join(words[:2])):
        return True
    is_script = words[0] in _INTERPRETERS and len(words) > 1
    path = words[1] if is_script else words[0]
    is_inside = path[:1] not in b"/~-" and not any(
        mark in path for mark in (b"..", b"$", b"?", b"=")
    )
    return has_project and is_inside and (is_script or (b"/" in path and path.endswith(b".py")))
