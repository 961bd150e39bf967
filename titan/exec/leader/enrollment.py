"""The worker's certificate in a secure cluster: obtained with a token, read from disk, and renewed.

The security package is imported only when there is one, because it slows every start.
"""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING

from titan.errors import UserError
from titan.exec.config import WorkerConfig
from titan.exec.datadir import DataDir
from titan.files.data_folders import CREDENTIALS

if TYPE_CHECKING:
    from titan.security.credentials import Credentials


async def enroll(config: WorkerConfig, data: DataDir) -> Credentials | None:
    """The credentials from the token or the data directory; None without TLS. Raises `UserError`."""
    folder = data.root / CREDENTIALS
    if not config.token and not config.own_files and not folder.is_dir():
        return None
    from titan.security.credentials import Credentials

    credentials = Credentials(folder)
    credentials.use(config.own_files)
    if credentials.own_files is not None:
        return credentials
    now = datetime.datetime.now(datetime.UTC)
    if not config.token and credentials.exist and credentials.has_ended(now=now):
        raise UserError(
            "this worker's certificate expired while it was offline",
            hint="start it with --token; `titan tokens create worker` creates one",
        )
    from titan.security.enrolling import enroll_if_needed

    await enroll_if_needed(
        credentials,
        config.token,
        role="worker",
        masters=config.masters,
        name=data.worker,
        hosts=(config.host,),
    )
    return credentials
