"""Which parts of sealed files and variables are credentials, as opposed to ordinary settings.

Workers and the SDK mask them as they mask secrets. A setting can look like one, so a job may still
return one.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import Final
from urllib.parse import unquote

from titan.limits import SEALED_CREDENTIAL_CHARS_MIN, SEALED_CREDENTIALS_MAX, SECRET_BYTES_MAX

_KEY_CHARS_MIN: Final = 16  # `SORT_KEY` names a column
_KEY_LINE_CHARS_MIN: Final = 32
_KEY: Final = re.compile(r"(?i:keys?(?![a-z]))|Keys?(?![a-z])")
_TELLING: Final = re.compile(
    r"(?i:secret|passw(or)?d|passphrase|token(?!iz)|credential|authorization|connection.?string"
    r"|(access|account|api|private|encryption).?key|((?<!by)pass|pwd|(?<![a-z])(pw|salt))(?![a-z]))"
    r"|(Pass|Pwd?|Salt)(?![a-z])"
)
# A name and its value, as in a `.env` file, YAML, JSON, TOML or the query of a URL.
_NAME: Final = re.compile(r"""(?<![\w.-])([\w.-]+)["']?[ \t]*[=:][ \t]*""")
_VALUE: Final = re.compile(r"""("(?:[^"\\]|\\.){0,8192}")|'([^']{0,8192})'|(.{0,8192})""")
_URL_LOGIN: Final = re.compile(r"(\w{0,32}://[^\s:/]*):([^\s/]+)@")
_GO_LOGIN: Final = re.compile(r"(?<!\w)(\w{1,64}):(\S{1,256})@(?:tcp|unix)\(")  # of MySQL
_WORD: Final = re.compile(r"[\w+/.-]{20,}=*", re.ASCII)
_RANDOM: Final = re.compile(r"[A-Za-z0-9]{20,}")


def credentials_in(variables: Mapping[str, str], texts: Iterable[str]) -> tuple[str, ...]:
    """Return the credentials of these variables and files. If there are too many, tokens give way."""
    texts = [*variables.values(), *texts]
    found = chain(
        (value for name, value in variables.items() if _is_named(name, value)),
        chain.from_iterable(map(_named_values, texts)),
        chain.from_iterable(map(_url_passwords, texts)),
        chain.from_iterable(map(_tokens, texts)),
    )
    kept: set[str] = set()
    for one in found:
        if SEALED_CREDENTIAL_CHARS_MIN <= len(one) <= SECRET_BYTES_MAX and not one.startswith("${"):
            kept.add(one)
        if len(kept) == SEALED_CREDENTIALS_MAX:
            break
    return tuple(sorted(kept))


def _is_named(name: str, value: str) -> bool:
    """`POSTGRES_PASSWORD=postgres` has nothing to hide."""
    is_named = _TELLING.search(name) or (len(value) >= _KEY_CHARS_MIN and _KEY.search(name))
    return bool(is_named) and value.lower() not in name.lower()


def _named_values(text: str) -> Iterator[str]:
    for name in _NAME.finditer(text):
        value = _VALUE.match(text, name.end())
        assert value is not None
        escaped, literal, bare = value.groups("")
        bare = bare.partition(" #")[0].strip()
        # Within a connection string, any of these may end it, or be part of it.
        readings = {bare.partition(end)[0].strip("\"'{}") for end in " &;,"}
        readings |= {escaped[1:-1], literal, bare}
        with contextlib.suppress(ValueError):
            readings.add(json.loads(escaped, strict=False).encode(errors="replace").decode())
        yield from sorted(one for one in readings if one and _is_named(name[1], one))


def _url_passwords(text: str) -> Iterator[str]:
    for before, password in (*_URL_LOGIN.findall(text), *_GO_LOGIN.findall(text)):
        if password not in before:
            yield from (password, unquote(password))


def _tokens(text: str) -> Iterator[str]:
    """Words with a long run of letters and digits. Of a URL, only that run counts."""
    is_key = "PRIVATE KEY-----" in text
    for word in _WORD.findall(text):
        runs = [one for one in _RANDOM.findall(word) if not (one.isalpha() or one.isdigit())]
        if is_key and len(word) >= _KEY_LINE_CHARS_MIN:
            yield word
        elif runs:
            yield from runs if word.startswith("//") else [word]
