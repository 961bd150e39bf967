"""Expands `$NAME` and `${NAME…}` in a value of a `.env` file by the rules of Docker Compose.

python-dotenv knows only `${NAME}` and a simpler `:-`. Messages never show a value.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final

from titan.limits import ENV_FILE_NESTING_MAX, JOB_SPEC_BYTES_MAX

_NAME: Final = "[A-Za-z_][A-Za-z0-9_]*"
_DOLLAR: Final = re.compile(rf"\$(?:(\$)|({_NAME})|\{{)")
_BRACED: Final = re.compile(rf"({_NAME})(?:(:?)([-+?])(.*))?", re.DOTALL)
_BRACE: Final = re.compile("[{}]")


class Expander:
    """Expands the values of one file. Their variables together may insert as much as a job can have."""

    def __init__(self, known: Mapping[str, str]) -> None:
        self._known = known
        self._inserted_chars = 0

    def expand(self, text: str, *, on_unset: Callable[[], None]) -> str:
        """Raises `ValueError` for invalid syntax, a missing required variable, and too much text."""
        pieces, at = [], 0
        while found := _DOLLAR.search(text, at):
            pieces.append(text[at : found.start()])
            at = found.end()
            if found[1] or found[2]:
                pieces.append(found[1] or self._value_of(found[2], on_unset=on_unset))
            else:
                end = _closing_brace(text, start=at)
                pieces.append(self._value_of(text[at:end], on_unset=on_unset))
                at = end + 1
        return "".join(pieces) + text[at:]

    def _value_of(self, inside: str, *, on_unset: Callable[[], None]) -> str:
        if not (parts := _BRACED.fullmatch(inside)):
            raise ValueError("has an invalid ${…}")
        name, colon, operator, word = parts.groups()
        is_set = bool(self._known.get(name)) if colon else name in self._known
        if operator == "+":
            return self.expand(word, on_unset=on_unset) if is_set else ""
        if is_set:
            self._inserted_chars += len(self._known[name])
            if self._inserted_chars > JOB_SPEC_BYTES_MAX:
                raise ValueError(
                    f"makes the file grow by more than {JOB_SPEC_BYTES_MAX} characters"
                )
            return self._known[name]
        if operator == "?":
            raise ValueError(f"requires the variable {name}")
        if operator == "-":
            return self.expand(word, on_unset=on_unset)
        on_unset()
        return ""


def _closing_brace(text: str, *, start: int) -> int:
    depth = 1
    for brace in _BRACE.finditer(text, start):
        depth += 1 if brace[0] == "{" else -1
        if not depth:
            return brace.start()
        if depth > ENV_FILE_NESTING_MAX:
            raise ValueError(f"nests more than {ENV_FILE_NESTING_MAX} braces")
    raise ValueError("has a ${ without its }")
