"""Finds the commands of a shell script whose failure would not fail it, despite `set -e`.

`set -e` ignores a failure before `&&`. The list as a whole still has that status, so what matters is
whether anything receives it: the end of the script, of a subshell or of a function, a condition, `||` or
`$?`. That follows from the grammar alone. Only the commands that ask a question are known by name.

The status of `! a` is lost in the same places. That of a substitution is lost unless it ends an assignment,
and that of a background command unless `wait` names it alone.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import Final, NamedTuple

from titan.limits import COMMAND_NESTING_MAX
from titan.spec.quoting.shell_syntax import (
    ASSIGNMENT,
    Script,
    Substitution,
    Token,
    flags_of,
)
from titan.spec.quoting.slots import Word

_ENDS: Final = {"{": "}", "if": "fi", "case": "esac"} | dict.fromkeys(
    ("for", "select", "while", "until"), "done"
)
_BETWEEN_BRANCHES: Final = ("then", "elif", "else", "do", ";;", ";&", ";;&")
_CONDITIONS: Final = ("if", "elif", "while", "until")
_QUESTIONS: Final = ("[", "[[", "((", "test", "which", "type", "hash", "pgrep", "true", ":")
_QUIET: Final = {"grep": "q", "egrep": "q", "diff": "q", "cmp": "s", "command": "v", "kill": "0"}
_PRINTS: Final = ("echo", "printf")
_JUMPS: Final = ("break", "continue", "return", "exit")
_HARMLESS: Final = (  # in a substitution
    *_PRINTS, *_QUESTIONS, "basename", "command", "date", "dirname", "hostname", "id", "jobs", "nproc",
    "pwd", "seq", "tr", "uname", "whoami",
)  # fmt: skip
CHAIN: Final = "put each command on its own line, or use `if`"
_NEGATED: Final = "write `if COMMAND; then exit 1; fi`"
_SUBSTITUTED: Final = "assign it on a line of its own first: `x=$(COMMAND)`"
_PIPED: Final = "use a pipe or a file instead"
_WAITED: Final = "wait for each background command by itself: `wait $pid`"
_GUARDED: Final = "the shell does not stop within what comes before ||; join its steps with &&"


class Lost(NamedTuple):
    """A command whose failure is ignored, where it is in the script, and what to do."""

    command: str
    at: int
    advice: str


@dataclass
class _Command:
    """A simple command has `words`. A compound one has a `kind`, and lists after each of its keywords."""

    words: list[Word] = field(default_factory=list)
    kind: str = ""
    branches: list[tuple[str, list[_List]]] = field(default_factory=list)

    @property
    def name(self) -> str:
        name = next((one.source for one in self.words if not ASSIGNMENT.match(one.source)), "")
        return name.split()[0] if name[:1] == "[" else name  # one word before a later `a[1]=`


@dataclass
class _Pipeline:
    stages: list[_Command] = field(default_factory=lambda: [_Command()])
    is_negated: bool = False
    then: str = ""  # the operator after it


_List = list[_Pipeline]  # joined by && and ||


def find(script: Script) -> list[Lost]:
    """In the order of the script."""
    search = _Search()
    found = list(search.lists(_parsed(script.tokens), is_received=True))
    if search.stops:  # those of redirections and here-documents
        found += (_lost(one) for one in script.substitutions if _may_fail(one))
    if not search.has_awaited:
        found += search.waits
    return sorted(found, key=lambda one: one.at)


def _parsed(tokens: list[Token]) -> list[_List]:
    return _lists(iter(tokens), end="", depth=0)[0]


def _may_fail(substitution: Substitution) -> bool:
    """`a || b` has seen to a failure of `a`."""
    lasts = (
        one[-1:] if any(it.then == "||" for it in one) else one
        for one in _parsed(substitution.tokens)
    )
    stages = (stage for one in chain(*lasts) for stage in one.stages)
    return any(one.name not in _HARMLESS or one.kind or _parses_date(one) for one in stages)


def _parses_date(command: _Command) -> bool:
    return command.name == "date" and "d" in flags_of(command.words)


def _lost(one: Substitution) -> Lost:
    return Lost(one.source, one.at, _PIPED if one.source[0] in "<>" else _SUBSTITUTED)


def _lists(tokens: Iterator[Token], *, end: str, depth: int) -> tuple[list[_List], str]:
    """Read up to the end of a branch. Also returns the keyword that has ended it."""
    lists: list[_List] = [[_Pipeline()]]
    last = ""
    for token in tokens:
        pipeline = lists[-1][-1]
        command = pipeline.stages[-1]
        if isinstance(token, Word):
            command.words.append(token)
        elif isinstance(token, list):
            if token:
                command.kind = "("
                command.branches = [("(", _lists(iter(token), end="", depth=depth + 1)[0])]
            else:  # as in `name() { … }`
                command.words.insert(0, Word("function", source="function"))
        elif token in _ENDS and depth < COMMAND_NESTING_MAX:
            command.kind = keyword = token
            while keyword not in ("", _ENDS[token]):
                inner, following = _lists(tokens, end=_ENDS[token], depth=depth + 1)
                command.branches.append((keyword, inner))
                keyword = following
        elif end and token in (end, *_BETWEEN_BRANCHES):
            last = token
            break
        elif token == "!":  # noqa: S105 - a keyword
            pipeline.is_negated = True
        elif token in ("|", "|&"):
            pipeline.stages.append(_Command())
        elif token in ("&&", "||"):
            pipeline.then = token
            lists[-1].append(_Pipeline())
        elif command.kind or command.name not in ("", "function") or _assigns(command):
            pipeline.then = token
            lists.append([_Pipeline()])
    if lists[-1] == [_Pipeline()]:
        lists.pop()
    return lists, last


def _assigns(command: _Command) -> bool:
    return bool(command.words) and not command.name


class _Search:
    """Goes through a script in its order."""

    def __init__(self) -> None:
        self.stops = True  # `set -e` is in effect
        self.waits: list[Lost] = []  # `wait` without arguments
        self.has_awaited = False  # a single background command, or has ended one
        self._long_functions: set[str] = set()

    def lists(self, lists: list[_List], *, is_received: bool) -> Iterator[Lost]:
        """`is_received`: the status of the last one counts."""
        for at, one in enumerate(lists, 1):
            is_read = _reads_status(lists[at][0].stages[0]) if at < len(lists) else is_received
            yield from self._list(one, is_received=is_read or one[-1].then == "&")

    def _list(self, pipelines: _List, *, is_received: bool) -> Iterator[Lost]:
        for at, one in enumerate(pipelines, 1):
            is_used = is_received or at < len(pipelines) or len(one.stages) > 1
            for command in one.stages:
                yield from self._command(command, is_received=is_used)
            if self.stops:
                yield from self._beside_chains(one, pipelines[at:], is_received=is_received)
            if one.then != "&&" or not self.stops or _asks(one) or _jumps(pipelines[-1]):
                continue
            is_handled = is_received or any(later.then == "||" for later in pipelines[at:])
            # Before &&, the shell also continues after a failure inside of a group or a function.
            if not is_handled or any(map(self._has_steps, one.stages)):
                yield _lost_pipeline(one, CHAIN)

    def _beside_chains(self, one: _Pipeline, rest: _List, *, is_received: bool) -> Iterator[Lost]:
        if one.is_negated and not rest and not is_received:
            yield _lost_pipeline(one, _NEGATED)
        if one.then == "||":
            if rest[0].stages[0].name in ("true", ":"):
                return
            if any(map(self._has_steps, one.stages)):
                yield _lost_pipeline(one, _GUARDED)
        for command in one.stages:
            yield from self._substitutions(command)
            if command.name in ("wait", "kill"):
                yield from self._wait(command)

    def _substitutions(self, command: _Command) -> Iterator[Lost]:
        found: list[Substitution] = [it for one in command.words for it in one.substitutions]
        counts = found[-1] if found and _assigns(command) and found[-1].source[0] in "$`" else None
        for one in found if command.name not in _QUESTIONS else ():
            if one is not counts and _may_fail(one):
                yield _lost(one)
                continue
            stops = self.stops
            yield from self.lists(_parsed(one.tokens), is_received=True)
            self.stops = stops

    def _wait(self, command: _Command) -> Iterator[Lost]:
        given = [one.source for one in command.words[1:]]
        lost = Lost(_shown(command), command.words[0].at, _WAITED)
        is_one = len(given) == 1 and not any(sign in given[0] for sign in ("@", "*", "$("))
        if command.name == "kill" or is_one or "-n" in given:
            self.has_awaited = True
        elif given:  # only the status of the last one counts
            yield lost
        else:
            self.waits.append(lost)

    def _command(self, command: _Command, *, is_received: bool) -> Iterator[Lost]:
        if command.name == "set":
            self._set([one.text for one in command.words])
        is_function, stops = command.name == "function", self.stops
        if is_function and command.words[1:] and self._has_steps(command):
            self._long_functions.add(command.words[1].source)
        is_received |= is_function or command.kind == "("
        for keyword, lists in command.branches:
            if keyword not in _CONDITIONS:  # the next round of a loop discards a status
                yield from self.lists(lists, is_received=is_received and keyword != "do")
        if command.kind == "(":
            self.stops = stops

    def _set(self, words: list[str]) -> None:
        for word, following in zip(words, (*words[1:], ""), strict=True):
            if word.startswith(("-", "+")) and ("e" in word or following == "errexit"):
                self.stops = word.startswith("-")

    def _has_steps(self, command: _Command) -> bool:
        if not command.kind:
            return command.name in self._long_functions
        for keyword, lists in command.branches:
            steps = [one for one in lists[:-1] if not _cannot_fail(one[-1])]
            inner = (stage for one in chain(*lists) for stage in one.stages)
            is_long = keyword == "do" or steps or any(map(self._has_steps, inner))
            if is_long and keyword not in _CONDITIONS:
                return True
        return False


def _cannot_fail(pipeline: _Pipeline) -> bool:
    """Or leaves, as in `a || return`."""
    return _jumps(pipeline) or all(
        one.name in (*_PRINTS, "local", "true", ":")
        or (_assigns(one) and not any("$(" in it.source or "`" in it.source for it in one.words))
        for one in pipeline.stages
    )


def _asks(pipeline: _Pipeline) -> bool:
    """Whether a status other than 0 is an answer, or impossible."""
    *before, last = pipeline.stages
    if pipeline.is_negated or (_assigns(last) and _cannot_fail(pipeline)):
        return True
    if last.kind in ("(", "{"):
        return all(_asks(one) for _, lists in last.branches for one in chain(*lists))
    is_quiet = last.name in _QUIET and _QUIET[last.name] in flags_of(last.words)
    return (last.name in _QUESTIONS or is_quiet) and all(one.name in _PRINTS for one in before)


def _jumps(pipeline: _Pipeline) -> bool:
    """`a && break` makes `a` a condition."""
    last = pipeline.stages[-1]
    if last.kind == "{" and (lists := last.branches[-1][1]):
        return _jumps(lists[-1][-1])
    return last.name in _JUMPS


def _reads_status(command: _Command) -> bool:
    if any("$?" in one.source or "${?}" in one.source for one in command.words):
        return True
    lists = command.branches[0][1] if command.branches else []
    return bool(lists) and _reads_status(lists[0][0].stages[0])


def _lost_pipeline(pipeline: _Pipeline, advice: str) -> Lost:
    text = "! " * pipeline.is_negated + " | ".join(map(_shown, pipeline.stages))
    return Lost(text, _start_of(pipeline.stages[0]), advice)


def _start_of(command: _Command) -> int:
    inner = (one[0].stages[0] for _, lists in command.branches for one in lists)
    return command.words[0].at if command.words else next(map(_start_of, inner), 0)


def _shown(command: _Command) -> str:
    if command.kind:
        return f"{command.kind} … {_ENDS.get(command.kind, ')')}"
    return " ".join(one.source for one in command.words)
