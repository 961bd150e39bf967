"""What lets jobs call back to a local cluster, although they may run as another user than its owner."""

from __future__ import annotations

import contextlib
import os
from typing import Final

from titan.exec.config import WorkerConfig
from titan.wire.cluster_owners import JOB_KEY_VARIABLE, OWNER_VARIABLE, trusted_owners
from titan.wire.endpoint import dial
from titan.wire.handler import Refusing
from titan.wire.messages import ROLE_CLIENT, GetJobKey, Hello, JobKey

_TIMEOUT_S: Final = 10.0  # The master may first have to share a new key with a majority.


class JobAccess:
    """`variables` are for every job. Raises `UserError` for an unknown user in `TITAN_CLUSTER_OWNER`."""

    def __init__(self, config: WorkerConfig) -> None:
        # A container reaches loopback only in a network that the worker's options choose.
        self._needs_key = any((config.run_as, config.container_network, config.container_options))
        self._owners = trusted_owners()
        self.variables: dict[str, str] = {}

    async def renew(self, address: str) -> None:
        """Call this before registering with a master without TLS. Raises `TitanError`."""
        if self._needs_key or self._owners != {os.geteuid()}:
            self.variables[OWNER_VARIABLE] = ",".join(map(str, sorted(self._owners)))
        if not self._needs_key:
            return
        connection = await dial(address, Hello(role=ROLE_CLIENT), Refusing())
        with contextlib.closing(connection):
            answer = await connection.call(GetJobKey(), timeout_s=_TIMEOUT_S)
            if isinstance(answer, JobKey) and answer.key:
                self.variables[JOB_KEY_VARIABLE] = answer.key
