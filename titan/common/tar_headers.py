"""Bounds the extended headers of a tar archive, which `tarfile` reads whole whatever size they claim."""

from __future__ import annotations

import tarfile
from typing import Any, Final

from titan.errors import LimitExceeded
from titan.limits import TAR_HEADER_BYTES_MAX

_EXTENDED: Final = (
    *(tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK),
    *(tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.SOLARIS_XHDTYPE),
)


class BoundedHeader(tarfile.TarInfo):
    """For the option `tarinfo`. Reading a larger header raises `LimitExceeded`."""

    def _proc_member(self, archive: tarfile.TarFile) -> Any:  # `tarfile` offers it to subclasses
        if self.type in _EXTENDED and not 0 <= self.size <= TAR_HEADER_BYTES_MAX:
            raise LimitExceeded(f"a header of the bundle claims {self.size} bytes")
        return super()._proc_member(archive)  # type: ignore[misc]
