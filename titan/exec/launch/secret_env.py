"""The secrets of a job on its worker: its variables, and what neither its log nor its output may show.

They are in the order and in the job's environment, and in no file of the worker.
"""

from __future__ import annotations

import mmap
from pathlib import Path
from typing import Final

from titan.exec.attempt_errors import CannotStart
from titan.exec.warden.masking import Masker
from titan.spec.secret_forms import forms_of
from titan.spec.secrets import filled_in
from titan.wire.messages import RunAttempt

TOLD: Final = "secret_told"  # the cause of an attempt whose output holds a secret
TOLD_DETAIL: Final = "job outputs are stored, and visible to everyone who can view the run"


def variables(order: RunAttempt) -> dict[str, str]:
    """What its environment has of secrets. Raises `CannotStart`."""
    try:
        return filled_in(order.spec.secrets, order.secrets.__getitem__)
    except KeyError as name:
        raise CannotStart(f"the master did not send the secret {name}") from None


def hidden(order: RunAttempt) -> list[bytes]:
    """What its log shows as `***`."""
    return forms_of(order.secrets.values())


def masked(order: RunAttempt, text: str) -> str:
    """The text with `***` in place of the job's secrets, also of one that is cut off at its end."""
    if not (texts := hidden(order)):
        return text
    masker = Masker(texts)
    return (masker.feed(text.encode(errors="replace")) + masker.close()).decode(errors="replace")


def is_in_output(order: RunAttempt, output: bytes, file: Path | None) -> bool:
    """Whether what the job puts out holds a secret: that would be kept, and shown to everybody."""
    texts = hidden(order)
    if any(text in output for text in texts):
        return True
    if output or file is None or not file.is_file() or not file.stat().st_size:
        return False
    with file.open("rb") as source, mmap.mmap(source.fileno(), 0, access=mmap.ACCESS_READ) as data:
        return any(data.find(text) >= 0 for text in texts)
