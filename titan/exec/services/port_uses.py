"""Which replica has last had each port of this worker. A restored cluster lacks those since its backup, and
workers that are cut off may still route to them: see `titan/fsm/replicas/routes.py`.
"""

from __future__ import annotations

import logging
from pathlib import Path

import msgspec

from titan.common.atomic_files import replace_file
from titan.spec.service import PortUse

log = logging.getLogger(__name__)


class PortUses:
    """One record for each port, in a file that outlasts the worker's process."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._unsaved: dict[int, PortUse] = {}  # while the disk is full

    def all(self) -> tuple[PortUse, ...]:
        """For the leader."""
        return tuple((self._saved() | self._unsaved).values())

    def note(self, use: PortUse) -> None:
        """A replica is about to start. A full disk does not keep it from that."""
        self._unsaved[use.port] = use
        try:
            replace_file(self._path, msgspec.json.encode(self.all()), durable=False)
        except OSError as error:
            log.warning("cannot write %s: %s", self._path, error)
        else:
            self._unsaved.clear()

    def _saved(self) -> dict[int, PortUse]:
        try:
            found = msgspec.json.decode(self._path.read_bytes(), type=list[PortUse])
        except FileNotFoundError:
            return {}
        except (OSError, msgspec.DecodeError) as error:
            log.warning("cannot read %s: %s", self._path, error)
            return {}
        return {one.port: one for one in found}
