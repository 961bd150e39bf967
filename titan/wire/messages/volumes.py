"""What the leader tells workers about persistent volumes."""

import msgspec

from titan.ids import AttemptId, Digest
from titan.wire.messages.base import Message


class VolumeFolder(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Where a volume of an attempt is. Unless it `is_new`, the worker must never create the folder."""

    name: str
    folder: str
    is_new: bool = False
    snapshot: Digest = Digest("")  # what a new folder is filled from


class SnapshotOrder(msgspec.Struct, frozen=True, kw_only=True):
    """A folder to archive; answered by the command `FinishSnapshot`."""

    key: str
    folder: str
    number: int


class IdleCheck(msgspec.Struct, frozen=True, kw_only=True):
    """A folder whose `writer` is not live; answered by `ReportIdleFolder` once it has exited."""

    key: str
    folder: str
    writer: AttemptId


class VolumeTasks(Message, frozen=True, kw_only=True, tag="worker.volume_tasks"):
    """Note. Repeated after each heartbeat until the worker has reported them as done."""

    snapshots: tuple[SnapshotOrder, ...] = ()
    discarded: tuple[str, ...] = ()  # folders to remove; answered by `ForgetFolders`
    checks: tuple[IdleCheck, ...] = ()
    # When each folder was replaced. Never answered: the worker keeps it for a restored cluster.
    replaced: dict[str, int] = {}
