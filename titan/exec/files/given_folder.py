"""The folder in which a confined process of calls finds what the worker gives it.

Such a process cannot enter the blob cache, so its large arguments are linked here. It can read the folder
but not write there: the folder is the worker's, and sandboxes and containers mount it read-only.
"""

from __future__ import annotations

import os
import shutil
import socket
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from titan.exec.host.job_paths import path_of
from titan.exec.workspaces.workspace import GIVEN_FOLDER
from titan.ids import Digest
from titan.limits import BLOB_SMALL_BYTES


class GivenFolder:
    """Creates the folder in the workspace `root`, which its process will see as `seen_root`."""

    def __init__(self, root: Path, *, seen_root: Path) -> None:
        (root / GIVEN_FOLDER).mkdir()
        # The process may rename the folder, so the worker uses only this descriptor from now on.
        fd = os.open(root / GIVEN_FOLDER, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        self.close = partial(os.close, fd)
        os.fchmod(fd, 0o755)
        self.path, self.seen = path_of(fd), seen_root / GIVEN_FOLDER
        self._sizes: dict[Digest, int] = {}

    def write(self, name: str, data: bytes) -> str:
        """Add a file, and return its path for the process."""
        (self.path / name).write_bytes(data)
        (self.path / name).chmod(0o644)
        return f"{self.seen}/{name}"

    def listen(self, name: str) -> socket.socket:
        """Add a socket, for a process that cannot inherit one."""
        listener = socket.create_server(str(self.path / name), family=socket.AF_UNIX)
        (self.path / name).chmod(0o666)
        return listener

    def offer(self, values: Mapping[Digest, str]) -> dict[Digest, str]:
        """Replace the previous call's values with these files of the cache. Returns their new paths."""
        for digest in self._sizes.keys() - values.keys():
            self._withdraw(digest)
        for digest in values.keys() - self._sizes.keys():
            target = self.path / digest
            try:
                os.link(values[digest], target)
            except OSError:  # another file system, or one without hard links
                shutil.copyfile(values[digest], target)
            self._sizes[digest] = target.stat().st_size
            target.chmod(0o644)
        return {digest: f"{self.seen}/{digest}" for digest in values}

    def withdraw_large(self) -> None:
        """Let the cache free the large values. The next call often needs the small ones again."""
        for digest in [digest for digest, size in self._sizes.items() if size > BLOB_SMALL_BYTES]:
            self._withdraw(digest)

    def _withdraw(self, digest: Digest) -> None:
        del self._sizes[digest]
        (self.path / digest).unlink(missing_ok=True)
