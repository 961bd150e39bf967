"""`python -m titan.testing.master node …`: a master that applies a test's stubs to every write."""

from __future__ import annotations

import os
from collections.abc import Awaitable
from pathlib import Path
from typing import Final
from unittest import mock

from msgspec.structs import replace

from titan.api.commands import decode_client_command, encode_command
from titan.ids import DEFAULT_NAMESPACE
from titan.master.access.gateway import Caller
from titan.master.requests.writes import Writes
from titan.testing.cluster import STUBS_VARIABLE
from titan.testing.stubs import Stubs
from titan.wire.messages import Message, Write

_WRITE: Final = Writes.write


def _write_with_stubs(writes: Writes, message: Write, caller: Caller) -> Awaitable[Message]:
    stubs = Stubs(Path(os.environ[STUBS_VARIABLE], message.namespace or DEFAULT_NAMESPACE))
    command = stubs.applied_to(decode_client_command(message.command))
    return _WRITE(writes, replace(message, command=encode_command(command)), caller)


if __name__ == "__main__":
    from titan.cli.main import main

    with mock.patch.object(Writes, "write", _write_with_stubs):
        main()
