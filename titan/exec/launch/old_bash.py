"""Makes a strict command fail in bash 3.2, the bash of macOS, wherever a newer bash would fail it.

That bash overlooks a failed redirection of a compound command, and exits with 0 when it aborts a script
that has an EXIT trap. It runs a copy of the script that checks both. The other constructs whose failure it
ignores are refused. Newer shells skip all of this.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Collection, Iterator
from itertools import pairwise
from pathlib import Path
from typing import Final

from titan.spec.quoting import shell_syntax
from titan.spec.quoting.shell_syntax import Token
from titan.spec.quoting.slots import CannotQuote, Word

_SEPARATORS: Final = (";", "\n")
_REFUSE: Final = (
    'titan_refuse() { echo "titan: bash 3 would ignore a failure in $1; run \\`brew install bash\\` '
    'on the worker" >&2; builtin exit 2; }; '
)
# A match that is only text costs an `eval`, and changes no result.
_MAY_SET_TRAP: Final = re.compile(r"\b(?:trap|source|eval)\b|(?<![^\s;&|(])\.\s")
# These redirect nothing. The second is reached only if those between them have succeeded.
_BEFORE_REDIRECTIONS: Final = " 2>&$((titan_opening=1,2)) "
_AFTER_REDIRECTIONS: Final = (
    " 2>&$((titan_opening=0,2)); case $?,${titan_opening-} in (0,*) ;; "
    "(*,1) titan_opening=0; false;; (*) (builtin exit $?) && :;; esac"
)


def guard_for(script: bytes, *, written: bytes = b"") -> bytes:
    """Return the part of a line that the script must begin with, which is nothing for most scripts.

    `written` is the user's command, if the script has Titan's additions to it.
    """
    text = script.decode("latin-1")  # one character for each byte, whatever the encoding
    try:
        checked = _with_checked_redirections(text)
        tokens = shell_syntax.parse(Word((written or script).decode("latin-1"))).tokens
        construct = _unchecked(tokens, functions={*_function_names(tokens)})
    except CannotQuote:
        checked, construct = text, "a deeply nested command"
    if construct:
        instead = f"titan_refuse '{construct}'"
    elif checked != text or _MAY_SET_TRAP.search(text):
        quoted = re.sub(r"[^ -~]|['\\]", lambda found: f"\\{ord(found[0]):03o}", checked)
        instead = f"{_trap_function()} TITAN_IN_SCRIPT=1 command eval $'{quoted}'; builtin exit"
    else:
        return b""
    return f"case ${{BASH_VERSION-}} in 3.*) {_REFUSE}{instead};; esac; ".encode()


@functools.cache
def _trap_function() -> str:
    lines = map(str.strip, Path(__file__).with_name("old_bash_trap.sh").read_text().splitlines())
    return " ".join(line for line in lines if not line.startswith("#"))


def _with_checked_redirections(text: str) -> str:
    added: dict[int, str] = {}
    for start, end in shell_syntax.parse(Word(text)).block_redirections:
        added |= {start: _BEFORE_REDIRECTIONS, end: _AFTER_REDIRECTIONS}
    for at in sorted(added, reverse=True):
        text = text[:at] + added[at] + text[at:]
    return text


def _function_names(tokens: list[Token]) -> Iterator[str]:
    for token, following in pairwise([*tokens, ";"]):
        if isinstance(token, list):
            yield from _function_names(token)
        elif isinstance(token, Word) and following == []:
            yield token.text
        elif isinstance(token, Word) and token.source == "function" and isinstance(following, Word):
            yield following.text


def _may_call(tokens: list[Token], functions: Collection[str]) -> bool:
    """Return whether the commands name one of the functions, or compute a name that could be one."""
    for before, token in pairwise([";", *tokens]):
        if isinstance(token, list) and _may_call(token, functions):
            return True
        if isinstance(token, Word) and functions:
            is_computed = token.text == "eval" or "$" in token.source or "`" in token.source
            if token.text in functions or (is_computed and isinstance(before, str)):
                return True
    return False


def _unchecked(tokens: list[Token], *, functions: Collection[str]) -> str:
    """Return the name of a construct whose failure `set -e` ignores only in bash 3, or ""."""
    in_condition = is_test = False
    for token in tokens:
        inner: list[list[Token]] = []
        if isinstance(token, list):
            inner = [token]
        elif isinstance(token, Word):
            is_test |= token.source in ("[[", "((")
            inner = [substitution.tokens for substitution in token.substitutions]
            if any(_may_call(body, functions) or _has_statements(body) for body in inner):
                return "a command substitution"
        elif is_test and not in_condition and token in _SEPARATORS:
            return "[[ ]] or (( ))"
        else:
            is_test = False
            in_condition |= token in ("if", "elif", "while", "until", "for")
            in_condition &= token not in ("then", "do")
        for body in inner:
            if found := _unchecked(body, functions=functions):
                return found
    return ""


def _has_statements(tokens: list[Token]) -> bool:
    """Return whether one statement follows another."""
    if any(isinstance(token, list) and _has_statements(token) for token in tokens):
        return True
    return ";" in "".join(";" if token in _SEPARATORS else "w" for token in tokens).strip(";")
