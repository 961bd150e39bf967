"""Refuses the strict commands in which bash 3.2, the bash of macOS, would overlook a failure."""

from __future__ import annotations

import re
from typing import Final

from titan.spec.quoting import shell_syntax
from titan.spec.quoting.shell_syntax import Token
from titan.spec.quoting.slots import CannotQuote, Word

_REDIRECTED_BLOCK: Final = re.compile(r"[;&\n]\s*(?:done|fi|esac|\})[ \t]*[\d&]?[<>](?!&|<| <\()")
_SEPARATORS: Final = (";", "\n")


def guard_for(script: bytes) -> bytes:
    """Return what the script must begin with, which is nothing for most scripts."""
    text = script.decode(errors="replace")
    try:
        tokens = shell_syntax.parse(Word(text)).tokens
        construct = _unchecked(tokens, has_functions=any(map(_defines_function, tokens)))
    except CannotQuote:
        construct = "a deeply nested command"
    if _REDIRECTED_BLOCK.search(text):
        construct = "the redirection of a compound command"
    if not construct:
        return b""
    said = f"titan: bash 3 would ignore a failure in {construct}; run `brew install bash` on the worker"
    return f"case ${{BASH_VERSION-}} in 3.*) echo '{said}' >&2; exit 2; esac; ".encode()


def _defines_function(token: Token) -> bool:
    return token == [] or (isinstance(token, Word) and token.source == "function")


def _unchecked(tokens: list[Token], *, has_functions: bool) -> str:
    """Return the name of a construct whose failure `set -e` ignores only in bash 3, or ""."""
    in_condition = is_test = False
    for token in tokens:
        inner: list[list[Token]] = []
        if isinstance(token, list):
            inner = [token]
        elif isinstance(token, Word):
            is_test |= token.source in ("[[", "((")
            inner = [substitution.tokens for substitution in token.substitutions]
            if any(has_functions or _has_statements(body) for body in inner):
                return "a command substitution"
        elif is_test and not in_condition and token in _SEPARATORS:
            return "[[ ]] or (( ))"
        else:
            is_test = False
            in_condition |= token in ("if", "elif", "while", "until", "for")
            in_condition &= token not in ("then", "do")
        for body in inner:
            if found := _unchecked(body, has_functions=has_functions):
                return found
    return ""


def _has_statements(tokens: list[Token]) -> bool:
    """Return whether one statement follows another."""
    if any(isinstance(token, list) and _has_statements(token) for token in tokens):
        return True
    return ";" in "".join(";" if token in _SEPARATORS else "w" for token in tokens).strip(";")
