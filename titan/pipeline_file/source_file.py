"""The YAML file that a run or a saved pipeline came from, stored as a blob so that it can be edited."""

from __future__ import annotations

import hashlib
import io

import msgspec

from titan.ids import Digest
from titan.project.bundle import Bundle
from titan.spec.model import ScheduleSpec, TriggerSpec


class SourceFile(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The text as it was written, and what is needed to load it again away from its directory."""

    text: str
    name: str  # of the file; a project's bundle usually has a copy under this name
    # With `project: false`, keyed by the path as it is written in the text:
    paths: dict[str, str] = {}  # where a job's file is in the bundle
    requirements: dict[str, tuple[str, ...]] = {}  # the lines of a requirements file
    # What the text declares, so that an edit can tell whether it changes them:
    labels: dict[str, str] = {}
    schedule: ScheduleSpec | None = None
    triggers: dict[str, TriggerSpec] = {}
    folder: str = ""  # its project: see `titan/project/identity.py`
    variables: dict[str, dict[str, str]] = {}  # the sealed values of each `env_file`

    @property
    def digest(self) -> Digest:
        """The digest of its blob."""
        return self.blob().digest

    def blob(self) -> Bundle:
        """Its encoded form, ready for upload."""
        data = msgspec.msgpack.encode(self)
        digest = Digest(hashlib.sha256(data).hexdigest())
        return Bundle(io.BytesIO(data), digest, len(data), frozenset())
