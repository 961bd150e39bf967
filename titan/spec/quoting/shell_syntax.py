"""Splits a bash or POSIX shell script into commands and words, and gives each slot its layer.

It never rejects bad syntax: that is left to the shell. What commands do with their words is in
`template.py`.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from titan.limits import COMMAND_NESTING_MAX
from titan.spec.messages import msg
from titan.spec.quoting.slots import (
    MARK,
    NO_SUBSTITUTION,
    NUMBER,
    WORD,
    CannotQuote,
    Place,
    ShellLayer,
    Slot,
    Word,
    backslashed,
    restrict,
)

_ascii: Final = partial(re.compile, flags=re.ASCII | re.DOTALL)
NAME: Final = _ascii(r"[A-Za-z_]\w*")
ASSIGNMENT: Final = _ascii(r"([A-Za-z_]\w*)(?:\[.*?\])?\+?=")
DECLARATIONS: Final = ("declare", "typeset", "local", "readonly", "export")
_UNKNOWN: Final = "\x01"  # in the text of a word: the result of an expansion
_BLANKS: Final = _ascii(r"(?:[ \t]|\\\n)+")
_ORDINARY: Final = _ascii(r"[\w./,:=+-]+|.")
_PLAIN_WORD: Final = _ascii(r"[\w./,:=+{}-]++(?=[ \t\n;&|)])")
_QUOTED_TEXT: Final = _ascii(r"""[^\0\\$`'"}\]]+""")
_COMMENT: Final = _ascii(r"#[^\n]*")
_LINE: Final = _ascii(r"([^\n]*)\n?")
_REDIRECTION: Final = _ascii(r"[0-9]?(<<<|<<-?|&>>?|[<>]&|>[>|]|<>|[<>](?!\())")
_OPERATOR: Final = _ascii(r";;&?|;&|&&|\|[|&]?|[;&\n]")
_PARAMETER: Final = _ascii(r"[A-Za-z_]\w*|[0-9@*#?$!-]")
_BRACED_PARAMETER: Final = _ascii(r"[#!]?([\w\0]+|[@*?$-])")
_OFFSET: Final = _ascii(r":(?![-=+?])")
_ELEMENT: Final = _ascii(r"(\w*)\[(?=[^\n;=]{0,200}\]\+?=)")  # the start of `a[1]=x`
_BACKTICKS: Final = _ascii(r"((?:[^`\\]|\\.)*+)`?")
_ANSI_ESCAPE: Final = _ascii(r"\\(?:x([0-9a-fA-F]{1,2})|([0-7]{1,3})|(.?))")
_COUNT: Final = _ascii(
    r'"?\$\((?:[^;&|()\n]+\|)* *(?:wc|grep -c) [^;&|()\n\0]*\)"?'
)  # prints a number
_METACHARACTERS: Final = " \t\n;&|<>()"
_OPENING: Final = ("{", "if", "while", "until", "for", "select", "case")
_CLOSING: Final = ("}", "fi", "done", "esac")
_BEFORE_COMMAND: Final = ("{", "if", "while", "until", "then", "else", "elif", "do", "!")

# An operator or a keyword, a word, or the tokens of a subshell. Redirections and patterns are left out.
Token = str | Word | list["Token"]


class Substitution(NamedTuple):
    """`$(…)`, backticks, `<(…)` or `>(…)`."""

    source: str
    at: int
    tokens: list[Token]


@dataclass(eq=False)
class Command:
    """A simple command, or the end of a compound one with its redirections."""

    words: list[Word] = field(default_factory=list)  # without the assignments before them
    stdin: list[Word] = field(default_factory=list)  # here-documents and here-strings
    piped_from: Command | None = None
    body: range = range(0)  # of a compound command: its commands in `Script.commands`


@dataclass
class Script:
    """What the parser found, including the commands inside substitutions."""

    commands: list[Command] = field(default_factory=list)
    tokens: list[Token] = field(default_factory=list)  # without those inside substitutions
    substitutions: list[Substitution] = field(default_factory=list)  # outside of commands' words
    assignments: list[tuple[str, Word]] = field(default_factory=list)
    evaluated: set[str] = field(default_factory=set)  # variables that arithmetic reads
    associative: set[str] = field(default_factory=set)  # arrays whose subscripts are text
    reads_arguments: bool = False  # $1, $@ and the like
    end: int | None = None  # where its last command takes another argument, if it can
    # Where the redirections of a compound command start and end, if they end a statement without a pipe.
    block_redirections: list[tuple[int, int]] = field(default_factory=list)


class _HereDocument(NamedTuple):
    delimiter: Word
    strips_tabs: bool
    body: Word  # filled in at the end of the line


@dataclass
class _Sequence:
    """The state of the parser in one list of commands."""

    command: Command = field(default_factory=Command)
    tokens: list[Token] = field(default_factory=list)
    in_pattern: bool = False  # of `case`, where `)` closes nothing
    opened: list[int] = field(default_factory=list)  # where open compound commands begin
    piped: list[bool] = field(default_factory=list)  # whether each of them follows a `|`
    block: Command | None = None  # the end of the last one that does not
    redirections: tuple[int, int] | None = None  # of that, until its statement ends


def parse(code: Word, *, depth: int = 0) -> Script:
    """Parse a script. Raises `CannotQuote`."""
    script = Script()
    script.tokens = _Parser(code, script, depth=depth).commands()
    return script


class _Parser:
    """Recursive descent over one text."""

    def __init__(self, code: Word, script: Script, *, depth: int, origin: int = 0) -> None:
        self._origin = origin  # where the text begins in the script
        self._text, self._slots = code.text, code.slots
        self._marks = [found.start() for found in re.finditer(MARK, code.text)]
        self._script, self._depth = script, depth
        self._is_outermost = not depth  # and not in backticks or a here-document
        self._at = 0
        self._name_end = -1  # of the last `$name`
        self._documents: list[_HereDocument] = []

    @property
    def _char(self) -> str:
        return self._text[self._at : self._at + 1]

    def _take(self, prefix: str) -> bool:
        found = self._text.startswith(prefix, self._at)
        self._at += len(prefix) * found
        return found

    def _match(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        if found := pattern.match(self._text, self._at):
            self._at = found.end()
        return found

    def _slots_since(self, start: int) -> list[Slot]:
        return self._slots[bisect_left(self._marks, start) : bisect_left(self._marks, self._at)]

    @contextmanager
    def _nested(self) -> Iterator[None]:
        self._depth += 1
        if self._depth > COMMAND_NESTING_MAX:
            raise CannotQuote(0, f"the command is nested more than {COMMAND_NESTING_MAX} deep")
        yield
        self._depth -= 1

    # --- commands -------------------------------------------------------------------------------

    def commands(self, *, in_parentheses: bool = False) -> list[Token]:
        """Read commands up to the end of the text, or past the closing parenthesis."""
        now = _Sequence()
        with self._nested():
            while self._skip_blanks():
                if self._take(")"):
                    if in_parentheses and not now.in_pattern:
                        break
                    now.command, now.in_pattern = Command(), False
                elif found := self._match(_REDIRECTION):
                    self._redirection(now.command, found[1])
                    if now.command is now.block and self._is_outermost:
                        now.redirections = (now.redirections or found.span())[0], self._at
                elif found := self._match(_OPERATOR):
                    self._operator(now, found[0])
                elif self._take("("):
                    self._parenthesis(now)
                else:
                    self._command_word(now)
        self._script.commands.append(now.command)
        self._script.block_redirections += filter(None, [now.redirections])
        return now.tokens

    def _skip_blanks(self) -> bool:
        """Also skips a comment. Returns whether any text is left."""
        self._match(_BLANKS)
        if found := self._match(_COMMENT):
            for slot in self._slots_since(found.start()):
                slot.add(ShellLayer(Place.COMMENT))
        return bool(self._char)

    def _operator(self, now: _Sequence, operator: str) -> None:
        command = now.command
        if now.redirections and operator[0] in ";\n":
            self._script.block_redirections.append(now.redirections)
        now.redirections = None
        if not now.in_pattern:
            now.tokens.append(operator)
        if operator == "\n":
            self._here_documents()
            if not command.words and not command.body:
                return  # a pipeline continues on the next line
        self._script.commands.append(command)
        now.command = Command(piped_from=command if operator in ("|", "|&") else None)
        now.in_pattern |= operator in (";;", ";&", ";;&")

    def _parenthesis(self, now: _Sequence) -> None:
        if now.in_pattern:
            return
        first = len(self._script.commands)
        if self._take("("):
            start = self._at
            self._arithmetic("()")
            now.tokens += (Word("((", source="(("), Word(source=self._text[start : self._at]))
            self._take(")")
        else:
            now.tokens.append(self.commands(in_parentheses=True))
        now.command = Command(body=range(first, len(self._script.commands)))
        self._script.end = None

    def _command_word(self, now: _Sequence) -> None:
        script, words = self._script, now.command.words
        declares = bool(words) and words[0].text in DECLARATIONS
        is_associative = declares and "A" in flags_of(words[1:4])
        if is_associative and (name := NAME.match(self._text, self._at)):
            script.associative.add(name[0])
        at, count = self._origin + self._at, len(script.substitutions)
        word = self._word(may_assign=declares or not (words or now.in_pattern))
        word.at, word.substitutions = at, script.substitutions[count:]
        del script.substitutions[count:]
        script.end = None
        if (declares or not words) and (assigned := ASSIGNMENT.match(word.source)):
            script.assignments.append((assigned[1], word))
            if not words:
                now.tokens.append(word)
                return
        if not words and self._keyword(now, word):
            del script.substitutions[count:]  # those of `[[ … ]]`
            return
        words.append(word)
        now.tokens.append(word)
        script.end = self._at
        if (words[0].source, len(words)) in (("case", 3), ("function", 2)):
            now.command, now.in_pattern = Command(), words[0].source == "case"
            now.tokens += [";"] * now.in_pattern

    def _keyword(self, now: _Sequence, word: Word) -> bool:
        """Handle the first word of a command. Returns whether that has consumed it."""
        keyword, count = word.source, len(self._script.commands)
        if now.in_pattern and keyword != "esac":
            return True
        if keyword == "[[":
            now.command.words += [word, *self._word_list("]]")]
            now.tokens += now.command.words
            return True
        if keyword in (*_OPENING, *_CLOSING, *_BEFORE_COMMAND):
            now.tokens.append(keyword)
        if keyword in _OPENING:
            now.opened.append(count)
            earlier = (one for one in islice(reversed(now.tokens), 1, None) if one != "\n")
            now.piped.append(next(earlier, "") in ("|", "|&"))
        if keyword in _CLOSING:
            now.in_pattern = False
            now.command.body = range(now.opened.pop() if now.opened else count, count)
            now.block = now.command if now.piped and not now.piped.pop() else None
        return keyword in _CLOSING or keyword in _BEFORE_COMMAND

    def _word_list(self, end: str, *, array: str = "") -> list[Word]:
        """The words of `[[ … ]]`, of an array or of an extended glob."""
        words: list[Word] = []
        with self._nested():
            while self._skip_blanks() and not self._take(end):
                if self._char in _METACHARACTERS:
                    self._at += 1
                else:
                    words.append(self._word(may_assign=bool(array), array=array))
        return words

    def _redirection(self, command: Command, operator: str) -> None:
        self._match(_BLANKS)
        end = self._script.end
        word = self._word()
        self._script.end = end
        if operator in ("<<", "<<-"):
            restrict(word.all_slots, WORD)
            command.stdin.append(Word())
            self._documents.append(_HereDocument(word, operator == "<<-", command.stdin[-1]))
        elif operator == "<<<":
            command.stdin.append(word)
        elif operator == ">&":
            restrict(word.all_slots, WORD)  # bash expands this file name twice

    def _here_documents(self) -> None:
        """Read the bodies of the here-documents that the previous line opened."""
        documents, self._documents = self._documents, []
        end = self._script.end
        for document in documents:
            origin = self._origin + self._at
            raw = self._document_lines(document)
            if re.search(r"""['"\\]""", document.delimiter.source):
                document.body.text, document.body.slots = raw.text, raw.slots
            else:
                parser = _Parser(raw, self._script, depth=self._depth, origin=origin)
                parser.quoted(document.body, Place.HERE)
        self._script.end = end

    def _document_lines(self, document: _HereDocument) -> Word:
        lines: list[str] = []
        slots: list[Slot] = []
        while self._char and (found := self._match(_LINE)):
            line = found[1].lstrip("\t") if document.strips_tabs else found[1]
            if line == document.delimiter.text:
                restrict(self._slots_since(found.start()), WORD)
                break
            lines.append(f"{line}\n")
            around = line.split(MARK)
            for index, slot in enumerate(self._slots_since(found.start())):
                before = MARK * (index > 0) + around[index]
                after = around[index + 1] + MARK * (index + 2 < len(around))
                slot.add(partial(_within, document, slot.number, before, after))
                slots.append(slot)
        return Word("".join(lines), slots)

    # --- words ----------------------------------------------------------------------------------

    def _word(self, *, may_assign: bool = False, array: str = "") -> Word:
        if plain := self._match(_PLAIN_WORD):  # most words, and this runs inside apply
            return Word(plain[0], source=plain[0])
        word, start = Word(), self._at
        if may_assign and (element := self._match(_ELEMENT)):
            self._subscript(element[1] or array)
        while char := self._char:
            inner = self._at
            if self._take("<(") or self._take(">("):
                self._note_substitution(self.commands(in_parentheses=True), inner)
                self._unknown(word, inner)
            elif word.text.endswith(tuple("=?*+@")) and self._take("("):
                assigned = ASSIGNMENT.match(self._text, start, inner)
                self._word_list(")", array=assigned[1] if assigned else "")
                self._unknown(word, inner)
            elif char in _METACHARACTERS:
                break
            else:
                self._piece(word, Place.UNQUOTED)
        word.source = self._text[start : self._at]
        return word

    def quoted(self, word: Word, place: Place, *, end: str = "") -> None:
        """Read past `end` into the word."""
        with self._nested():
            while self._char not in ("", end):
                if plain := self._match(_QUOTED_TEXT):
                    word.text += plain[0]
                else:
                    self._piece(word, place)
        self._take(end)

    def _piece(self, word: Word, place: Place) -> None:
        """Read one value, escape, quotation, expansion or run of ordinary characters."""
        is_unquoted = place is Place.UNQUOTED
        if self._take(MARK):
            self._value(word, place)
        elif self._char == "\\" and place is not Place.SINGLE:
            self._escape(word, place)
        elif is_unquoted and self._take("'"):
            self.quoted(word, Place.SINGLE, end="'")
        elif is_unquoted and self._take("$'"):
            self.quoted(word, Place.ANSI, end="'")
        elif (is_unquoted or place is Place.OPERAND) and self._take('"'):
            self.quoted(word, Place.DOUBLE, end='"')
        elif self._char in "$`" and place not in (Place.SINGLE, Place.ANSI):
            self._expansion(word, place)
        elif found := self._match(_ORDINARY):
            word.text += found[0]

    def _value(self, word: Word, place: Place) -> None:
        (slot,) = self._slots_since(self._at - 1)
        is_descriptor = place is Place.UNQUOTED and self._char in ("<", ">")
        slot.add(ShellLayer(place, is_glued=is_descriptor or self._name_end == self._at - 1))
        if place is Place.UNQUOTED and "{" in word.text:
            slot.is_range_end |= word.text.endswith("..") or self._text.startswith("..", self._at)
        word.text += MARK
        word.slots.append(slot)

    def _escape(self, word: Word, place: Place) -> None:
        if self._take(f"\\{MARK}"):
            self._value(word, place)
            if not word.slots[-1].is_nested:
                why = msg("it is preceded by a backslash; use $${{ for the literal text")
                raise CannotQuote(word.slots[-1].number, why)
            restrict(word.slots[-1:], WORD)
        elif place is Place.ANSI and (found := self._match(_ANSI_ESCAPE)):
            word.text += _ansi_character(found)
        elif not self._take("\\\n"):
            pair = self._text[self._at : self._at + 2]
            special = "\\$`" if place is Place.HERE else '\\$`"'
            word.text += pair[1:] if place is Place.UNQUOTED or pair[1:] in special else pair
            self._at += len(pair)

    # --- expansions -----------------------------------------------------------------------------

    def _unknown(self, word: Word, start: int) -> None:
        word.text += _UNKNOWN
        word.indirect += self._slots_since(start)

    def _expansion(self, word: Word, place: Place) -> None:
        start = self._at
        if self._take("`"):
            self._note_substitution(self._backticks(place), start)
        elif self._take("$(("):
            self._arithmetic("()")
            self._take(")")
        elif self._take("$["):
            self._arithmetic("[]")
        elif self._take("$("):
            outer, self._documents = self._documents, []
            self._note_substitution(self.commands(in_parentheses=True), start)
            self._documents = outer + self._documents
        elif self._take("${"):
            self._braces(place)
        else:
            self._take("$")
            found = self._match(_PARAMETER)
            self._name_end = self._at
            if not found:
                word.text += "$"
                return
            self._note_parameter(found[0])
        self._unknown(word, start)

    def _note_substitution(self, tokens: list[Token], start: int) -> None:
        source = self._text[start : self._at]
        self._script.substitutions.append(Substitution(source, self._origin + start, tokens))

    def _note_parameter(self, name: str) -> None:
        self._script.reads_arguments |= name[0] in "123456789@*"

    def _backticks(self, place: Place) -> list[Token]:
        found = self._match(_BACKTICKS)
        assert found is not None
        special = '$`"' if place is Place.DOUBLE else "$`"
        code = Word(
            re.sub(rf"\\([\\{special}])", r"\1", found[1]), self._slots_since(found.start())
        )
        for slot in code.slots:
            slot.add(partial(backslashed, special=special[1:]))
        origin = self._origin + found.start()
        return _Parser(code, self._script, depth=self._depth, origin=origin).commands()

    def _braces(self, place: Place) -> None:
        if found := self._match(_BRACED_PARAMETER):
            restrict(self._slots_since(found.start()), WORD)
            self._note_parameter(found[1])
            if self._take("["):
                self._subscript(found[1])
        if self._match(_OFFSET):
            self._arithmetic("{}")
            return
        # Quotes work in a pattern or a replacement even when the expansion is itself quoted.
        has_quotes = place is Place.UNQUOTED or self._char in "#%/^,"
        self.quoted(Word(), Place.UNQUOTED if has_quotes else Place.OPERAND, end="}")

    def _subscript(self, array: str) -> None:
        if array in self._script.associative:
            key = Word()
            self.quoted(key, Place.UNQUOTED, end="]")
            restrict(key.all_slots, NO_SUBSTITUTION)
        else:
            self._arithmetic("[]")

    def _arithmetic(self, brackets: str) -> None:
        """Read past the bracket that closes the one just read."""
        word, start, level = Word(), self._at, 1
        with self._nested():
            while level and (char := self._char):
                level += (char == brackets[0]) - (char == brackets[1])
                self._piece(word, Place.ARITHMETIC)
        word.source = self._text[start : self._at]
        evaluate(self._script, word)


def evaluate(script: Script, word: Word) -> None:
    """Record that bash evaluates the word as arithmetic, where `a[$(…)]` runs a command."""
    restrict(word.slots, NUMBER)
    if _COUNT.fullmatch(word.source):
        return
    restrict(word.indirect, NO_SUBSTITUTION)
    script.evaluated.update(NAME.findall(re.sub(r"\$\{#[A-Za-z0-9_]+", "", word.source)))


def flags_of(words: list[Word]) -> str:
    """The letters of the short options among the words."""
    return "".join(word.text[1:] for word in words if word.text.startswith("-"))


def _ansi_character(escape: re.Match[str]) -> str:
    if escape[3] is None:
        return chr(int(escape[1], 16) if escape[1] else int(escape[2], 8)).replace(MARK, "")
    known = {"n": "\n", "t": "\t", "r": "\r", "\\": "\\", "'": "'", '"': '"'}
    return known.get(escape[3], escape[0])


def _within(document: _HereDocument, number: int, before: str, after: str, text: str) -> str:
    """Return the text, unless it could end the here-document or lose a tab in it."""
    delimiter = document.delimiter.text
    for line in f"{before}{text}{after}".split("\n"):
        may_end = MARK in line and line.strip(MARK) in delimiter
        if line == delimiter or may_end or (document.strips_tabs and line.startswith("\t")):
            why = "a line of the value could end the here-document or lose a tab; pass it in env"
            raise CannotQuote(number, why)
    return text
