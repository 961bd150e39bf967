"""Text operations that return the same result on every supported Python, for the state machine.

Each Python ships its own Unicode database, so `repr`, `lower`, `isprintable`, `int` and regular
expression classes disagree about recent characters. Here, a character added after Unicode 14 is a
printable symbol with no case and no numeric value. Whitespace is the same in all versions, so `strip`
and `split` need no replacement.

Cluster versions up to 6 used the interpreter's own behaviour. Their entries are applied inside
`legacy()`, so that a log leads to the state that it led to when it was written.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import pairwise
from typing import Any, Final, NamedTuple, TypeVar, cast
from urllib.parse import urlsplit

from titan.spec.unicode_14 import UNASSIGNED

_Function = TypeVar("_Function", bound=Callable[..., Any])

_legacy: Final = ContextVar("legacy_text", default=False)
is_legacy: Final = _legacy.get

_RECASED: Final = "\u019b\u0264\U0001171e"  # older characters whose casing changed in Unicode 16
_NEW_CAPITALS: Final = {0xA7D2: 0xA7D3, 0xA7D4: 0xA7D5}  # Unicode 17 gives them to older letters
_DIGITS_MAX: Final = 640  # the lowest limit that PYTHONINTMAXSTRDIGITS can set
_ESCAPE: Final = r"\\(?:u([0-9a-f]{4})|U(000[0-9a-f]{5})|\\)"
_URL: Final = r"([A-Za-z][A-Za-z0-9+.-]*)://(?:([^/?#]*)@)?([^/?#]*)"
_HOST: Final = r"(?:\[[0-9A-Fa-f.]*:[0-9A-Fa-f:.]*(?:%[^\]]+)?\]|[^\[\]:]+)(?::([0-9]{0,5}))?"


@contextmanager
def legacy() -> Iterator[None]:
    """Use the interpreter's own behaviour, as cluster versions up to 6 do."""
    token = _legacy.set(True)
    try:
        yield
    finally:
        _legacy.reset(token)


def lru_cache(*, maxsize: int) -> Callable[[_Function], _Function]:
    """Like `functools.lru_cache`, but results computed inside `legacy()` are cached separately."""

    def decorate(function: _Function) -> _Function:
        caches = [functools.lru_cache(maxsize)(function) for _ in range(2)]

        @functools.wraps(function)
        def call(*args: Any, **kwargs: Any) -> Any:
            return caches[is_legacy()](*args, **kwargs)

        return cast("_Function", call)

    return decorate


@functools.cache
def recent(also: str = "") -> re.Pattern[str]:
    """Return a pattern that captures one character added after Unicode 14, or one of `also`."""
    gaps = [[int(end, 16) for end in one.split("-")] for one in UNASSIGNED.split()]
    gaps = sorted([[-1], *gaps, *([ord(char)] for char in also), [0x110000]])
    known = ((before[-1] + 1, after[0] - 1) for before, after in pairwise(gaps))
    # Negated, because `re` finds common characters in a class much faster than it rules them out.
    ranges = "".join(rf"\U{first:08x}-\U{last:08x}" for first, last in known if first <= last)
    return re.compile(f"([^{ranges}])")


def masked(text: str) -> str:
    """Replace each recent character with U+FFFD, before the text is classified or matched."""
    return text if text.isascii() or is_legacy() else recent().sub("\ufffd", text)


def mapped(convert: Callable[[str], str], text: str) -> str:
    """Apply a case mapping or normalization, leaving recent characters unchanged."""
    if text.isascii() or is_legacy():
        return convert(text)
    parts = recent(_RECASED).split(text)
    parts[::2] = map(convert, parts[::2])
    return "".join(parts)


def lower(text: str) -> str:
    """Replaces `str.lower`."""
    if "\u0295" not in text or is_legacy():
        return mapped(str.lower, text)
    # Unicode 17 takes this letter's case away, which decides the form of a sigma beside it. `mapped` has
    # removed its stand-in from each part.
    return mapped(
        lambda part: part.replace("\u0295", "\u0264").lower().replace("\u0264", "\u0295"), text
    )


def upper(text: str) -> str:
    """Replaces `str.upper`."""
    if text.isascii() or is_legacy():
        return text.upper()
    return mapped(lambda part: part.upper().translate(_NEW_CAPITALS), text)


def is_printable(text: str) -> bool:
    """Replaces `str.isprintable`."""
    return masked(text).isprintable()


def to_int(value: str | float) -> int:
    """Replaces `int` for a value that may be text. Raises `ValueError`."""
    if not isinstance(value, str):
        return int(value)
    if len(value.strip()) > _DIGITS_MAX and not is_legacy():
        raise ValueError("too many digits")
    return int(masked(value))


def to_float(value: str | float) -> float:
    """Replaces `float` for a value that may be text. Raises `ValueError`."""
    return float(masked(value) if isinstance(value, str) else value)


def quoted(value: object) -> str:
    """Replaces `repr` and `!r`."""
    return repr(value) if is_legacy() else _unescaped(repr(value))


def varies(message: str) -> bool:
    """Whether another Python may have quoted a part of this legacy message differently."""
    text = _unescaped(message)
    return not text.isascii() and recent().search(text) is not None


def _unescaped(text: str) -> str:
    def restore(escape: re.Match[str]) -> str:
        char = chr(int(escape[1] or escape[2] or "0", 16))
        return char if recent().match(char) else escape[0]

    return re.sub(_ESCAPE, restore, text) if "\\" in text else text


class Pattern:
    """A regular expression with word or digit classes. Groups contain the `masked` text."""

    def __init__(self, source: str) -> None:
        self._source = source

    @functools.cached_property
    def _compiled(self) -> re.Pattern[str]:
        return re.compile(self._source)

    def search(self, text: str) -> re.Match[str] | None:
        """See `re.Pattern.search`."""
        return self._compiled.search(masked(text))

    def match(self, text: str) -> re.Match[str] | None:
        """See `re.Pattern.match`."""
        return self._compiled.match(masked(text))


class Url(NamedTuple):
    """The parts of a URL that the state machine validates."""

    scheme: str
    username: str | None
    password: str | None
    address: str  # host and port


def split_url(url: str) -> Url:
    """Replaces `urlsplit`, whose validation changes even in patch releases. Raises `ValueError`."""
    if is_legacy():
        old = urlsplit(url)
        return Url(old.scheme, old.username, old.password, old.netloc.rpartition("@")[2])
    found = re.match(_URL, re.sub("[\t\r\n]", "", url).lstrip())
    if found is None:
        return Url("", None, None, "")
    if ("[" in found[3] or "]" in found[3]) and not re.fullmatch(_HOST, found[3]):
        raise ValueError("invalid IPv6 address")
    username, colon, password = (found[2] or "").partition(":")
    return Url(found[1].lower(), username or None, password if colon else None, found[3])


def has_host(url: Url) -> bool:
    """Whether the URL has a host and a port other than 0. Raises `ValueError` for an invalid port."""
    if is_legacy():
        old = urlsplit(f"//{url.address}")
        return bool(old.hostname) and old.port != 0
    if not url.address.partition(":")[0]:
        return False
    found = re.fullmatch(_HOST, url.address)
    if found is None or (port := int(found[1] or "80")) > 65535:
        raise ValueError("invalid port")
    return port != 0


def is_text(value: str) -> bool:
    """Whether it has no lone surrogate, so that UTF-8 can encode it."""
    try:
        value.encode()
    except UnicodeEncodeError:
        return False
    return True
