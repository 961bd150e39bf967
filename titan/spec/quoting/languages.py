"""Values inside Python, JavaScript, Perl, Ruby, PHP and R code.

In a string literal, special characters become hexadecimal escapes, which are a syntax error rather than
code if the literal was misread. Outside of one, only values that are literals themselves are accepted.
"""

from __future__ import annotations

import re
from functools import partial
from typing import Final

from titan.spec.json_text import decode_json
from titan.spec.quoting.interpreters import UNKNOWN
from titan.spec.quoting.slots import (
    MARK,
    NUMBER,
    WORD,
    Guard,
    Slot,
    Word,
    backslashed,
    punctuation,
    restrict,
)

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


def place_values(code: Word, *, language: str) -> None:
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
    """What starts an expression inside this literal; "" if nothing does."""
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
