"""Sealed files and variables: how they are recognized without a key.

A client sends private files and the values of `env_file` to the leader, which returns them encrypted for
the namespace (`titan/security/sealing.py`). Only that form enters a bundle or a job's `env`. A content
always gives the same form, so digests and cache keys follow the content without revealing it.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping
from typing import Final

from titan.ids import Digest
from titan.spec.blob_index import BlobIndex

MAGIC: Final = b"\0sealed\0"  # begins a sealed file
_PREFIX: Final = "titan-sealed:"  # begins a sealed value of a variable

# The sealed files of a split bundle follow this section, which lists nothing. The state has the sections of
# each bundle, so the leader knows which jobs need a key without reading a blob.
EMPTY_LISTING: Final = bytes.fromhex("789c9b000000910091")
BOUNDARY: Final = BlobIndex.of([Digest(hashlib.sha256(EMPTY_LISTING).hexdigest())])


def as_value(sealed: bytes) -> str:
    """Return sealed content as the value of a variable."""
    return _PREFIX + base64.urlsafe_b64encode(sealed.removeprefix(MAGIC)).decode()


def from_value(value: str) -> bytes:
    """The reverse of `as_value`. Raises `ValueError`."""
    return MAGIC + base64.urlsafe_b64decode(value.removeprefix(_PREFIX))


def names_in(env: Mapping[str, str]) -> list[str]:
    """Return the variables whose values are sealed."""
    return [name for name, value in env.items() if value.startswith(_PREFIX)]
