"""Parses a command with places for values: a shell script, or a list of arguments.

Both forms, and the `{}` of `--each`, go through one check over words: `interpreters.py` finds the words
that are code, and those are parsed in turn. For its limits, see docs/workflows/expressions.md.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple

from titan.limits import COMMAND_INTERPRETERS_MAX, COMMAND_VALUE_CHARS_MAX, VARIABLE_BYTES_MAX
from titan.spec import portable
from titan.spec.json_text import decode_json
from titan.spec.quoting.interpreters import (
    SHELL,
    UNKNOWN,
    Code,
    code_in,
    language_of,
    program_name,
    unwrapped,
)
from titan.spec.quoting.shell_syntax import DECLARATIONS, Command, Script, evaluate, flags_of, parse
from titan.spec.quoting.slots import (
    MARK,
    NO_SUBSTITUTION,
    NUMBER,
    WORD,
    Guard,
    Slot,
    Word,
    backslashed,
    joined,
    punctuation,
    restrict,
)

Pieces = tuple[str, ...]  # the texts around the values of one word: one more than there are values

_COMPARISONS: Final = ("-eq", "-ne", "-lt", "-le", "-gt", "-ge")
_COPY_STDIN: Final = ("cat", "tee")
_EDIT_STDIN: Final = ("sed", "envsubst", "tr", "grep", "head", "tail", "sort", "uniq", "awk", "cut")
_STRING: Final = r"(?P<quote>%s)(?P<body>(?:\\.?|(?!(?P=quote)).)*+)(?P=quote)?"
_PYTHON_TOKEN: Final = re.compile(
    r"(?P<comment>#[^\n]*)|(?P<prefix>\b[rbfutRBFUT]{1,2})?" + _STRING % "'''|\"\"\"|'|\"" + r"|\0",
    re.ASCII | re.DOTALL,
)
# After `unsure`, a quote may belong to a regular expression or to another kind of literal.
_NODE_TOKEN: Final = re.compile(
    r"(?P<comment>//[^\n]*|/\*.*?(?:\*/|\Z))|(?P<unsure>/)|" + _STRING % "['\"`]" + r"|\0",
    re.DOTALL,
)
_OTHER_TOKEN: Final = re.compile(
    r"""(?P<unsure>[/#`]|<<|\$['"]|%\w?[^\w\s]|\b(?:q[qwrx]?|[msy]|tr)[^\w\s'"\0])|"""
    + _STRING % "['\"]"
    + r"|\0",
    re.ASCII | re.DOTALL,
)
_INTERPOLATION: Final = {"node": "${", "ruby": "#{", "perl": "@{", "php": "{$"}
_SPECIAL: Final = re.compile(f"[{punctuation(allowed=' .-')}]")
_IMPORT: Final = re.compile(r"\b(?:import|from) +[\w.]*\Z", re.ASCII)
_TEXT: Final = Guard(
    re.compile(f"[^{punctuation(allowed=' .:-')}]*").fullmatch,
    "it is part of a program and cannot be quoted there, so it has to be plain words",
)


class Template(NamedTuple):
    """Holds a parsed command, which can be filled in many times."""

    words: tuple[Pieces, ...]
    slots: tuple[Slot, ...]

    def fill(
        self,
        values: Sequence[str],
        *,
        prefix: str | None,
        escape: Callable[[str], str] = str,
        splits: bool = False,
    ) -> tuple[list[str], dict[str, str]]:
        """Return the words with one value per slot, and the environment variables that they refer to.

        The variables are named `prefix` and a number; with None there are none. `escape` is applied to
        everything that is inserted. `splits`: a long value takes several variables. Raises `CannotQuote`.
        """
        names: dict[str, str] = {}
        room = COMMAND_VALUE_CHARS_MAX

        def export(text: str) -> str:
            nonlocal room
            if splits and len(text.encode(errors="replace")) > VARIABLE_BYTES_MAX:
                step = VARIABLE_BYTES_MAX // 4  # Every reference has the form ${NAME}.
                return "}${".join(export(text[at : at + step]) for at in range(0, len(text), step))
            room -= 0 if text in names else len(text)
            return names.setdefault(text, f"{prefix}{len(names) + 1}")

        written = []
        for slot, value in zip(self.slots, values, strict=True):
            written.append(escape(slot.write(value, export=export if prefix else None, room=room)))
            room -= len(written[-1])
        texts = iter(written)
        words = [
            first + "".join([next(texts) + one for one in rest]) for first, *rest in self.words
        ]
        return words, {name: escape(text) for text, name in names.items()}


@portable.lru_cache(maxsize=256)
def of_script(pieces: Pieces) -> Template:
    """Parse a command that is written as text. Raises `CannotQuote`."""
    (word,) = _words((pieces,))
    _read(word, language=language_of(word.text), depth=0)
    return Template((pieces,), tuple(word.slots))


@portable.lru_cache(maxsize=256)
def of_arguments(arguments: tuple[Pieces, ...], *, may_be_program: bool = True) -> Template:
    """Parse a command that is written as a list. Raises `CannotQuote`.

    `may_be_program`: a value that is an interpreter's entire program, as in `[sh, -c, VALUE]`, is run.
    """
    words = _words(arguments)
    code = code_in(words)
    if code and code.word and not (may_be_program and code.word.text.strip(" \n") == MARK):
        _enter(code, code.word, depth=0)
    return Template(arguments, tuple(joined(words).slots))


def _words(arguments: tuple[Pieces, ...]) -> list[Word]:
    words, count = [], 0
    for pieces in arguments:
        slots = [Slot(count + index) for index in range(len(pieces) - 1)]
        words.append(Word(MARK.join(one.replace(MARK, " ") for one in pieces), slots))
        count += len(slots)
    return words


def _enter(code: Code, word: Word, *, depth: int) -> None:
    """Parse a word that another interpreter runs."""
    restrict(word.indirect, WORD)
    for slot in word.slots:
        slot.is_nested = True
        slot.has_environment &= code.has_environment
    _read(word, language=code.language, depth=depth + 1)


def _read(word: Word, *, language: str, depth: int) -> None:
    if not word.slots:
        return
    if depth > COMMAND_INTERPRETERS_MAX:
        restrict(word.slots, WORD)
        return
    if language != SHELL:
        _place_in_code(word, language=language)
        return
    script = parse(word, depth=depth)
    for command in script.commands:
        _check_builtin(script, unwrapped(command.words))
        has_stdin = command.stdin or command.piped_from
        if not has_stdin and not any(one.all_slots for one in command.words):
            continue
        code = code_in(command.words)
        if code and code.word:
            _enter(code, code.word, depth=depth)
            code = _stdin_reader(code.word) if code.language == SHELL and has_stdin else None
        if code:
            _follow_stdin(script, command, code, depth=depth)
    for name, assignment in script.assignments:
        if name in script.evaluated:
            restrict(assignment.all_slots, NO_SUBSTITUTION)


def _stdin_reader(script: Word) -> Code | None:
    """Return the interpreter that gets the standard input of a script, as in `ssh host 'cd x && bash
    -s'`."""
    for command in re.split(r"&&|[;\n]", script.text):
        code = code_in([Word(one) for one in re.findall(r"[^ \t]+", command.partition("|")[0])])
        if code and code.word is None:
            return code._replace(has_environment=False)
    return None


def _follow_stdin(script: Script, command: Command, code: Code, *, depth: int) -> None:
    """Parse what an interpreter reads from standard input, following its pipeline backwards."""
    is_verbatim = True
    while not command.stdin and command.piped_from:
        command = command.piped_from
        name, arguments = _name_and_arguments(command)
        # Some `echo`s interpret backslashes, so only a reference to a variable survives for sure.
        if name == "echo" and is_verbatim and code.language == SHELL and code.has_environment:
            text = joined(arguments)
            if "\\" not in text.text and not text.text.startswith("-"):
                _enter(code, text, depth=depth)
                return
        if name not in _COPY_STDIN + _EDIT_STDIN:
            for one in (command, *(script.commands[index] for index in command.body)):
                restrict(_printed(one), WORD)
            return
        is_verbatim &= name in _COPY_STDIN
    for word in command.stdin:
        if is_verbatim:
            _enter(code, word, depth=depth)
        else:
            restrict(word.all_slots, WORD)


def _name_and_arguments(command: Command) -> tuple[str, list[Word]]:
    words = unwrapped(command.words)
    return (program_name(words[0]) if words else ""), words[1:]


def _printed(command: Command) -> list[Slot]:
    """Return the values that the command is known to write to standard output unquoted."""
    name, arguments = _name_and_arguments(command)
    if name == "printf" and arguments and not re.search("%[^q]", arguments[0].text):
        return arguments[0].all_slots
    if name in ("echo", "printf"):
        return joined(arguments).all_slots
    return joined(command.stdin).all_slots if name in _COPY_STDIN else []


def _check_builtin(script: Script, words: list[Word]) -> None:
    """Restrict the arguments that bash evaluates as arithmetic or as the name of a variable."""
    name, arguments = (words[0].text if words else ""), words[1:]
    flags = flags_of(arguments) if name in DECLARATIONS else ""
    for before, word in pairwise(words):
        if name == "let" or "i" in flags or (name == "[[" and before.text in _COMPARISONS):
            evaluate(script, word)
        elif name == "[[" and word.text in _COMPARISONS:
            evaluate(script, before)
        elif _names_variable(name, before.text):
            restrict(word.all_slots, NO_SUBSTITUTION)
        elif name in DECLARATIONS:
            in_name = word.slots[: word.text.partition("=")[0].count(MARK)]
            restrict(word.slots if re.search("[aAn]", flags) else in_name, NO_SUBSTITUTION)


def _names_variable(builtin: str, previous: str) -> bool:
    if builtin in ("[[", "[", "test", "printf"):
        return previous == "-v"
    return builtin in ("unset", "read", "mapfile", "readarray") and previous not in ("-p", "-d")


# --- Values inside Python, JavaScript, Perl, Ruby, PHP and R code ---------------------------------
# In a string literal, special characters become hexadecimal escapes, which are a syntax error rather than
# code if the literal was misread. Outside of one, only values that are literals themselves are accepted.


def _place_in_code(code: Word, *, language: str) -> None:
    """Give each slot of a program its layer or its guard."""
    if language == UNKNOWN:
        restrict(code.slots, WORD)
        return
    slots, is_sure = iter(code.slots), True
    tokens = {"python": _PYTHON_TOKEN, "node": _NODE_TOKEN}.get(language, _OTHER_TOKEN)
    for token in tokens.finditer(code.text):
        is_sure &= token.lastgroup != "unsure"
        inside = [next(slots) for _ in range(token[0].count(MARK))]
        if token["quote"]:
            _in_string(inside, token, language=language, is_sure=is_sure)
        elif not is_sure or _IMPORT.search(code.text, max(0, token.start() - 80), token.start()):
            restrict(inside, _TEXT)
        elif token.lastgroup == "comment":
            for slot in inside:
                slot.add(lambda _: "")
        else:
            restrict(inside, _literal(language))


def _in_string(slots: list[Slot], token: re.Match[str], *, language: str, is_sure: bool) -> None:
    quote, prefix = token["quote"], token.groupdict().get("prefix") or ""
    opening = _interpolation(language, quote, prefix)
    level = quotes = 0
    for slot, before in zip(slots, token["body"].split(MARK), strict=False):
        for sign in (
            re.findall(rf"""\{{\{{|{re.escape(opening)}|[{{}}'"]""", before) if opening else ()
        ):
            level = max(0, level + (sign == opening or (level > 0 and sign == "{")) - (sign == "}"))
            quotes = quotes + (sign in "'\"") if level else 0
        if level:
            restrict([slot], WORD if quotes % 2 else NUMBER._replace(why=_literal(language).why))
        elif (len(before) - len(before.rstrip("\\"))) % 2:
            restrict([slot], _TEXT)
        elif quote == "'" and language in ("perl", "ruby", "php"):  # no hexadecimal escapes
            slot.add(partial(backslashed, special="'"))
            restrict([] if is_sure else [slot], WORD)
        elif re.search("[rR]", prefix):
            slot.add(partial(_between_raw, prefix=prefix, quote=quote))
        else:
            slot.add(_for_python if language == "python" else _escaped)


def _interpolation(language: str, quote: str, prefix: str) -> str:
    """Return what starts an expression inside this literal; "" if nothing does."""
    if language == "python":
        return "{" if re.search("[ftFT]", prefix) else ""
    return _INTERPOLATION.get(language, "") if quote == ("`" if language == "node" else '"') else ""


def _escaped(value: str) -> str:
    return _SPECIAL.sub(lambda found: f"\\x{ord(found[0]):02x}", value)


def _for_python(value: str) -> str:
    """Paths stay readable, and bytes that are not UTF-8 become the surrogates of `os.fsdecode`."""
    return "/".join(map(_escaped, value.split("/"))).encode(errors="backslashreplace").decode()


def _between_raw(value: str, *, prefix: str, quote: str) -> str:
    """End a raw Python literal, add an ordinary one, and begin the raw one again."""
    ordinary = re.sub("[rR]", "", prefix)
    return f"{quote} {ordinary}{quote}{_for_python(value)}{quote} {prefix}{quote}"


def _literal(language: str) -> Guard:
    why = f"{language} would run it as code: put it in a string literal, or pass it as an argument"
    return Guard(
        partial(_is_literal, language=language),
        f"{why}. Here it has to be a number",
        is_numeric=True,
    )


def _is_literal(value: str, *, language: str) -> bool:
    if NUMBER.allows(value) or value in ("True", "False", "None", "TRUE", "FALSE"):
        return True
    try:
        decode_json(value.encode())
    except ValueError:
        return False
    return language in ("python", "node") or not re.search("[$@#]", value)
