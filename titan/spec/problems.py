"""Everything wrong with a declaration, gathered so that all of it is told at once.

Owns the text of a problem (`file:line:column: field: message`) and the search for the nearest valid
name. Never decides what is valid: the field table, the graph checks and the loader do.
"""

from __future__ import annotations

import difflib
import itertools
from collections.abc import Iterable
from typing import Final, NamedTuple
from unicodedata import normalize

from titan.errors import InvalidSpec
from titan.limits import NAME_CHARS_MAX, NOTES_MAX, PROBLEMS_MAX, SUGGESTION_NAMES_MAX
from titan.spec import portable
from titan.spec.messages import msg
from titan.spec.portable import quoted

_LOOKED_AT_CLOSELY: Final = 200  # names; among more, only those that differ by a slip of the hand
_SLIP_CHARS: Final = 2


class Place(NamedTuple):
    """Where in a file, both counted from 1."""

    line: int
    column: int


class Problem(NamedTuple):
    """One thing that must be mended. `place` is None when it did not come from a file."""

    message: str
    field: str = ""
    place: Place | None = None


class Problems:
    """A bounded list of problems of one declaration."""

    def __init__(self, source: str = "") -> None:
        self._source = source
        self._found: list[Problem] = []
        self._notes: list[Problem] = []
        self._left_out = 0
        self.is_cut = False  # whoever filled it has stopped looking

    def add(self, message: str, *, field: str = "", place: Place | None = None) -> None:
        """Remember one; beyond `PROBLEMS_MAX` they are only counted."""
        if len(self._found) < PROBLEMS_MAX:
            self._found.append(Problem(message, field, place))
        else:
            self._left_out += 1

    def note(self, message: str, *, field: str = "", place: Place | None = None) -> None:
        """Remember what need not be mended, but may not be what was meant."""
        if len(self._notes) < NOTES_MAX:
            self._notes.append(Problem(message, field, place))

    def __len__(self) -> int:
        return len(self._found) + self._left_out

    @property
    def found(self) -> tuple[Problem, ...]:
        """Those that are remembered, in the order of the file."""
        return tuple(sorted(self._found, key=lambda problem: problem.place or Place(0, 0)))

    @property
    def noted(self) -> tuple[Problem, ...]:
        """What need not be mended, in the order of the file."""
        return tuple(sorted(self._notes, key=lambda note: note.place or Place(0, 0)))

    @property
    def notes(self) -> tuple[str, ...]:
        """The same as text."""
        return tuple(self._text(note) for note in self.noted)

    @property
    def is_full(self) -> bool:
        """Whether further problems are only counted: costly searches for them may stop."""
        return len(self._found) >= PROBLEMS_MAX

    def raise_if_any(self) -> None:
        """Raise `InvalidSpec` with every problem, in the order of the file."""
        if not self._found:
            return
        lines = [self._text(problem) for problem in self.found]
        if self.is_cut:
            lines.append("and more problems: the rest was not read")
        elif self._left_out:
            lines.append(f"and {self._left_out} more problems")
        raise InvalidSpec(problems=tuple(lines))

    def _text(self, problem: Problem) -> str:
        where = self._source
        if problem.place is not None:
            where = f"{where}:{problem.place.line}:{problem.place.column}"
        return ": ".join(part for part in (where, problem.field, problem.message) if part)


def nearest(name: str, names: Iterable[str]) -> str | None:
    """The valid name that `name` was most likely meant to be, or None when none is close."""
    candidates = tuple(itertools.islice(names, SUGGESTION_NAMES_MAX))
    if len(candidates) <= _LOOKED_AT_CLOSELY:
        return _closest(name[:NAME_CHARS_MAX], candidates)
    wanted = portable.lower(name)
    slips = [one for one in candidates if _is_one_slip(wanted, portable.lower(one))]
    return _closest(name[:NAME_CHARS_MAX], tuple(slips[:_LOOKED_AT_CLOSELY]))


@portable.lru_cache(maxsize=256)  # a generated file makes the same mistake in every job
def _closest(name: str, candidates: tuple[str, ...]) -> str | None:
    by_lower = {portable.lower(candidate): candidate for candidate in reversed(candidates)}
    close = difflib.get_close_matches(portable.lower(name), by_lower, n=1, cutoff=0.6)
    return by_lower[close[0]] if close else None


def _is_one_slip(one: str, other: str) -> bool:
    """Whether two names differ in one place only, by at most two letters."""
    if abs(len(one) - len(other)) > _SLIP_CHARS:
        return False
    alike = _shared(one, other) + _shared(one[::-1], other[::-1])
    return alike >= max(len(one), len(other)) - _SLIP_CHARS


def _shared(one: str, other: str) -> int:
    """How many letters both begin with."""
    pairs = enumerate(zip(one, other, strict=False))
    return next((at for at, (a, b) in pairs if a != b), min(len(one), len(other)))


def _composed(name: str) -> str:
    return portable.mapped(lambda part: normalize("NFC", part), name)


def did_you_mean(name: str, names: Iterable[str]) -> str:
    """`; did you mean 'x'?`, or nothing."""
    found = nearest(name, names)
    if found is None:
        return ""
    if found != name and _composed(found) == _composed(name):
        return msg(
            "; {} looks the same but uses a different Unicode normalization: copy its name",
            quoted(found),
        )
    return f"; did you mean {quoted(found)}?"
