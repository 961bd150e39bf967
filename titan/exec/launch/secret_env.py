"""The secrets of a job on its worker: its variables, and what neither its log nor its output may show.

They are in the order and in the job's environment, and in no file of the worker. Sealed credentials are
masked with them, but a job may return those.
"""

from __future__ import annotations

from functools import lru_cache
from pathlib import Path
from typing import IO, Final

from titan.exec.attempt_errors import CannotStart
from titan.exec.warden.masking import Masker
from titan.limits import CHUNK_BYTES, PROJECTS_LOADED_MAX
from titan.spec.secret_forms import forms_of, shortened_forms
from titan.spec.secrets import filled_in
from titan.wire.messages import RunAttempt

_SHORTENED_MAX: Final = 20  # Each has forty forms, for which every write to the log is searched.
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
    return [*secret_forms(order), *credential_forms(order.credentials)]


def secret_forms(order: RunAttempt) -> list[bytes]:
    """What nothing may hold that is stored for it."""
    return forms_of(order.secrets.values())


@lru_cache(maxsize=PROJECTS_LOADED_MAX)
def credential_forms(credentials: tuple[str, ...]) -> tuple[bytes, ...]:
    """They are the same for every call of a project."""
    return (*forms_of(credentials), *shortened_forms(credentials[:_SHORTENED_MAX]))


def masked(order: RunAttempt, text: str) -> str:
    """The text with `***` in place of the job's secrets, also of one that is cut off at its end."""
    if not (text and (texts := hidden(order))):
        return text
    masker = Masker(texts)
    return (masker.feed(text.encode(errors="replace")) + masker.close()).decode(errors="replace")


def is_in_output(
    order: RunAttempt, output: bytes, file: Path | None, *, notes: bytes = b""
) -> bool:
    """Whether what the job puts out holds a secret: that would be kept, and shown to everybody."""
    texts = secret_forms(order)
    if any(text in output or text in notes for text in texts):
        return True
    if output or file is None or not file.is_file():
        return False
    with file.open("rb") as source:
        return is_in_file(texts, source, size=file.stat().st_size)


def is_in_file(texts: list[bytes], file: IO[bytes], *, size: int) -> bool:
    """Whether one of `texts` is in the first `size` bytes. Blocks.

    It maps nothing, because a process that truncates the file would then kill the worker.
    """
    overlap, window = max(map(len, texts), default=0), b""
    for _ in range(0, size if texts else 0, CHUNK_BYTES):
        window = window[-overlap:] + file.read(CHUNK_BYTES)
        if any(text in window for text in texts):
            return True
    return False
