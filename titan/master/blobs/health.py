"""Records what is wrong with one master's blobs: bad copies on its disk, and copies that it cannot get.

None of it is replicated or stored. After a restart, the keeper and the scrub find it again.
"""

from __future__ import annotations

import errno
import logging
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from titan.api.rules import counted
from titan.ids import Digest
from titan.limits import BLOB_FAULT_REPORTED_S, BLOB_LACKING_GRACE_S
from titan.wire.messages import OwnTrouble
from titan.wire.own_troubles import FILES

log = logging.getLogger(__name__)

SHORTAGES: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)  # These say nothing about a file.
MISSING: Final = "missing"
DAMAGED: Final = "damaged"


class FileHealth:
    """Any thread may call any method."""

    def __init__(self, folder: Path) -> None:
        self.unreadable: set[Digest] = set()  # Their files stay, since each may be the only copy.
        self.lacking: set[Digest] = set()  # A fetch has failed, but a good copy may exist.
        self.lost: set[Digest] = set()  # Every master has answered that it has no good copy.
        self.faults_total = 0
        self._folder = folder
        self._faulty: set[Digest] = set()  # counted, and not replaced yet
        self._recent_faults, self._fault, self._fault_s = 0, "", float("-inf")
        self._obstacle, self._lacking_since_s = "", 0.0

    def note_fault(self, digest: Digest, path: Path, state: str) -> None:
        """Count a bad copy, once until it is replaced."""
        if digest in self._faulty:
            return
        self._faulty.add(digest)
        log.error("blob %s is %s in %s", digest, state, path)
        self._recent_faults = self._recent_faults + 1 if self._has_recent_fault() else 1
        self._fault, self._fault_s = state, time.monotonic()
        self.faults_total += 1

    def note_unreadable(self, digest: Digest, path: Path, error: OSError) -> None:
        """Count a copy as missing. Raises the error again if it is not the file's fault."""
        if error.errno in SHORTAGES:
            raise error
        self.unreadable.add(digest)
        self.note_fault(digest, path, f"unreadable ({error.strerror})")

    def note_lacking(self, digest: Digest, obstacle: str) -> None:
        """Record why a blob could not be fetched."""
        if not self.lacking:
            self._lacking_since_s = time.monotonic()
        if digest not in self.lost:
            self.lacking.add(digest)
            self._obstacle = obstacle

    def note_lost(self, digest: Digest) -> None:
        """Record that no master has a good copy."""
        if digest not in self.lost:
            log.error("no master has a good copy of blob %s", digest)
        self.lacking.discard(digest)
        self.lost.add(digest)

    def clear(self, digest: Digest) -> None:
        """Record that this master has a good copy, or needs none."""
        for digests in (self.unreadable, self.lacking, self.lost, self._faulty):
            digests.discard(digest)

    def troubles(self, address: str) -> Iterator[OwnTrouble]:
        """Yield what the leader should report. All namespaces see it, so it names no file."""
        causes = []
        if self.lacking and time.monotonic() >= self._lacking_since_s + BLOB_LACKING_GRACE_S:
            causes.append(
                f"too few copies of {counted(len(self.lacking), 'file')}, because {self._obstacle}"
            )
        if self._has_recent_fault():
            left = len(self._faulty)
            causes.append(
                f"{counted(self._recent_faults, 'file')} went bad in {self._folder}, most recently "
                f"{self._fault}; {f'{left} not replaced' if left else 'none is bad now'}; "
                "check this disk and the master's log"
            )
        if causes:
            yield OwnTrouble(kind=FILES, about=f"of master {address}", what="; ".join(causes))

    def _has_recent_fault(self) -> bool:
        return time.monotonic() < self._fault_s + BLOB_FAULT_REPORTED_S
