"""Signals: messages to a live run or job. Tasks wait for them: `task/async_context.py`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from titan.api.coordination import SendSignal
from titan.ids import RunId
from titan.sdk.payloads import json_bytes
from titan.sdk.session import ClientCore


@dataclass(frozen=True, slots=True)
class Signal:
    """A signal received by a task. `payload` is the decoded JSON value."""

    name: str
    payload: Any
    seq: int  # grows with every signal
    sent_ms: int
    sender: str = ""  # the client session


class SignalsApi(ClientCore):
    """Signals of a client."""

    async def signal(
        self, run: object, name: str, payload: Any = None, *, job: str | None = None
    ) -> int:
        """Sends a signal to an active run or one of its jobs. Returns the signal's number.

        The signal is queued until the job consumes it or, if sent to the run, until any of its tasks
        does. `payload` is any JSON-serializable value up to 64 KiB. Raises `Conflict` if the run or
        job has finished or its mailbox is full.
        """
        data = b"" if payload is None else json_bytes(payload, what="the payload of a signal")
        command = SendSignal(run=RunId(str(run)), job=job or "", name=name, payload=data)
        return int(await self._write(command))
