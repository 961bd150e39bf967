"""The masters that a worker has heard of, kept so that it can restart while those it was given are down."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from pathlib import Path

import msgspec

from titan.common.atomic_files import replace_file

log = logging.getLogger(__name__)

_Stored = tuple[tuple[str, ...], tuple[str, ...]]  # given, heard


@dataclass(frozen=True, kw_only=True, slots=True)
class KnownMasters:
    """Only for a worker whose certificate tells its cluster from another one at an old address."""

    file: Path
    given: tuple[str, ...]

    def read(self) -> tuple[str, ...]:
        """Those given, then those heard of. A worker that is given other ones starts afresh."""
        try:
            given, heard = msgspec.json.decode(self.file.read_bytes(), type=_Stored)
        except (OSError, msgspec.DecodeError):
            return self.given
        return tuple(dict.fromkeys((*given, *heard))) if given == self.given else self.given

    def write(self, heard: tuple[str, ...]) -> None:
        """A failure is only logged."""
        try:
            replace_file(self.file, msgspec.json.encode((self.given, heard)), durable=False)
        except OSError as error:
            log.warning("cannot save the addresses of the masters: %s", error)
