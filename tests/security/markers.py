"""Finds markers in data, also inside compressed and encoded parts of it."""

from __future__ import annotations

import base64
import contextlib
import re
import struct
import zlib
from collections.abc import Iterator, Mapping
from typing import Final

_LAYERS_MAX: Final = 4
_STREAM: Final = re.compile(rb"\x78[\x01\x5e\x9c\xda]|\x1f\x8b\x08")  # zlib and gzip
_ZIP_MEMBER: Final = re.compile(rb"PK\x03\x04.{22}(.{4})", re.DOTALL)
_BASE64: Final = re.compile(rb"[A-Za-z0-9+/_-]{24,}")
_DIGEST: Final = re.compile(rb"[0-9a-f]{64}")


def _inside(data: bytes) -> Iterator[bytes]:
    view = memoryview(data)
    starts = [(found.start(), zlib.MAX_WBITS | 32) for found in _STREAM.finditer(data)]
    for found in _ZIP_MEMBER.finditer(data):
        starts.append((found.end() + sum(struct.unpack("<HH", found[1])), -zlib.MAX_WBITS))
    for start, form in starts:
        with contextlib.suppress(zlib.error):
            yield zlib.decompressobj(form).decompress(view[start:])
    for text in set(_BASE64.findall(data)):
        for shift in range(4):  # What precedes it may look like base64 too.
            standard = text[shift:].replace(b"-", b"+").replace(b"_", b"/")
            yield base64.b64decode(standard + b"A" * (-len(standard) % 4))


def layers_of(data: bytes) -> Iterator[bytes]:
    """Yield the data, all that is packed in it, all that is packed in that, and so on."""
    for _ in range(_LAYERS_MAX):
        yield data
        data = b"\0".join(_inside(data))


def found_in(data: bytes, markers: Mapping[str, str]) -> set[str]:
    """Return the names of the markers that the data holds."""
    forms = {name: (one.encode(), one.encode().hex().encode()) for name, one in markers.items()}
    return {
        name
        for layer in layers_of(data)
        for name in forms
        if any(one in layer for one in forms[name])
    }


def digests_in(data: bytes) -> set[str]:
    return {one.decode() for layer in layers_of(data) for one in _DIGEST.findall(layer)}
