"""The folder that the jobs of a worker share (`titan worker --shared`). Titan never empties it."""

from __future__ import annotations

import os
from pathlib import Path

from titan.errors import UserError
from titan.exec.host.job_user import JobUser


def open_shared(folder: Path | None, *, user: JobUser | None) -> str:
    """Its absolute path, "" without one. A new one belongs to the user of jobs. Raises `UserError`."""
    if folder is None:
        return ""
    try:
        if not folder.is_dir():
            folder.mkdir(parents=True, exist_ok=True)
            if user is not None:
                os.chown(folder, user.uid, -1)
    except OSError as error:
        raise UserError(f"cannot create the shared folder {folder}: {error.strerror}") from None
    return str(folder.resolve())
