"""Files that arrive where triggers look: in folders that all masters see, and in object stores.

Only whole files count. An object store shows none before it is whole; elsewhere a file must be the same at
two looks in a row. The state machine remembers every file that lies there, by its name, size and time, so
none starts two runs and a new leader goes on with the others. Each listing runs in a thread.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from hashlib import blake2b
from pathlib import Path
from typing import Any, Final, NamedTuple

from titan.api.triggers import NoteTrigger, TakeEvent
from titan.errors import TitanError
from titan.fsm.state.triggers import Trigger
from titan.limits import (
    EVENT_ID_CHARS_MAX,
    NAME_CHARS_MAX,
    TRIGGER_FILES_MAX,
    TRIGGER_FILES_PER_LOOK,
    TRIGGER_LOOK_MS,
    TRIGGER_LOOKS_AT_ONCE,
)
from titan.master.leader.services import LeaderService
from titan.master.outbound import in_thread
from titan.master.state.stores import reached
from titan.spec.namespaces import spelt
from titan.spec.triggers import FILES, Event, judge

log = logging.getLogger(__name__)

_WHOLE: Final = ("s3", "s3a", "gs", "gcs", "az", "abfs", "abfss", "adl")  # stores of whole objects
_UNDER_WAY: Final = (".part", ".partial", ".tmp", ".crdownload", ".filepart")
_TIMES: Final = ("mtime", "LastModified", "last_modified", "updated", "modified", "created")
_TAGS: Final = ("ETag", "etag")


class File(NamedTuple):
    """A file as it was when somebody looked. `mark` changes with what is in it."""

    path: str
    size: int
    modified_ms: int
    mark: str

    @property
    def id(self) -> str:
        """How its arrival is called."""
        text = f"{self.path}@{self.mark}"
        if len(text) <= EVENT_ID_CHARS_MAX:
            return text
        return f"blake2b:{blake2b(text.encode(), digest_size=32).hexdigest()}"


class Look(NamedTuple):
    """What lies there. `is_whole`: the store shows whole files only."""

    files: dict[str, File]
    is_whole: bool


def look(where: str) -> Look:
    """List the files of a folder or pattern. Blocks; raises `UserError`, `Unavailable`."""
    with reached(where):
        import fsspec.core

        store, pattern = fsspec.core.url_to_fs(where, use_listings_cache=False)
        store.invalidate_cache()
        if not any(sign in pattern for sign in "*?["):
            pattern = f"{pattern.rstrip('/')}/*"
        found = store.glob(pattern, detail=True)
        protocol = store.protocol if isinstance(store.protocol, str) else store.protocol[0]
        is_local = protocol in ("file", "local")
        if is_local and not found:
            _need_folder(pattern)
        elif not found and protocol in _WHOLE and not store.exists(pattern.partition("/")[0]):
            raise FileNotFoundError(f"there is no bucket {pattern.partition('/')[0]}")
        files = {}
        for name, info in found.items():
            last = name.rpartition("/")[2]
            if (
                info["type"] == "file"
                and not last.startswith(".")
                and not last.endswith(_UNDER_WAY)
            ):
                path = name if is_local else store.unstrip_protocol(name)
                files[path] = _file(path, info)
    return Look(files, protocol in _WHOLE)


def _need_folder(pattern: str) -> None:
    """An empty folder is one thing, a missing one another: it may not be mounted."""
    fixed = re.split(r"[^/]*[*?[]", pattern, maxsplit=1)[0]
    if not Path(fixed).is_dir():
        raise FileNotFoundError(f"there is no folder {fixed} on the machine of the leading master")


def _file(path: str, info: Mapping[str, Any]) -> File:
    size = int(info.get("size") or 0)
    time = next((info[name] for name in _TIMES if info.get(name)), 0)
    seconds = time.timestamp() if isinstance(time, datetime) else time
    modified_ms = int(seconds * 1000) if isinstance(seconds, int | float) else 0
    tag = next((str(info[name]).strip('"') for name in _TAGS if info.get(name)), "")
    return File(path, size, modified_ms, f"{tag}-{modified_ms}-{size}".lstrip("-"))


@dataclass
class FileTriggers(LeaderService):
    """Runs one polling task per trigger."""

    def __post_init__(self) -> None:
        self._room = asyncio.Semaphore(TRIGGER_LOOKS_AT_ONCE)

    async def tick(self) -> None:
        """Start polling for new triggers, and stop for those that were changed, paused or removed."""
        wanted = {
            (name, trigger.revision): trigger
            for name, trigger in self.term.state.triggers.items()
            if trigger.spec.on == FILES and not trigger.is_paused
        }
        for task in [task for key, task in self.tasks.items() if key not in wanted]:
            task.cancel()
        for key, trigger in wanted.items():
            if key not in self.tasks:
                self.spawn(key, self._poll(trigger))

    async def _poll(self, trigger: Trigger) -> None:
        before: dict[str, File] = {}
        while True:
            try:
                async with self._room:
                    found = await in_thread(lambda: look(trigger.spec.what), name="file trigger")
                problem = await self._settle(trigger, found, before)
                before = found.files
            except TitanError as error:
                problem = f"{error}; {error.hint}" if error.hint else str(error)
            except Exception as error:  # a defect must not stop the other triggers
                log.exception("looking for files of %s: a defect", spelt(trigger.name))
                problem = f"internal error: {type(error).__name__}"
            if problem != trigger.problem:
                await self._note(trigger, problem=problem)
            await asyncio.sleep((trigger.spec.every_ms or TRIGGER_LOOK_MS) / 1000)

    async def _settle(self, trigger: Trigger, found: Look, before: Mapping[str, File]) -> str:
        """Start runs for complete files that are new. Returns the trigger's error, if any."""
        files = found.files
        if len(files) > TRIGGER_FILES_MAX:
            return (
                f"{len(files)} files lie there, at most {TRIGGER_FILES_MAX}: move away what is done"
            )
        fresh = [
            file
            for path, file in sorted(files.items(), key=lambda each: each[1].modified_ms)
            if (found.is_whole or before.get(path) == file)
            and trigger.run_of(file.id) not in trigger.seen
        ]
        if len(trigger.seen) + len(fresh) > TRIGGER_FILES_MAX:
            there = {trigger.run_of(file.id) for file in files.values()}
            gone = tuple([run for run in trigger.seen if run not in there])
            await self._note(trigger, gone=gone)
        for start in range(0, len(fresh), TRIGGER_FILES_PER_LOOK):
            some = fresh[start : start + TRIGGER_FILES_PER_LOOK]
            await asyncio.gather(*[self.term.submit(_command(trigger, file)) for file in some])
        return ""

    async def _note(
        self, trigger: Trigger, *, problem: str = "", gone: tuple[Any, ...] = ()
    ) -> None:
        command = NoteTrigger(
            name=trigger.name, revision=trigger.revision, problem=problem, gone=gone
        )
        await self.commit(command)


def _command(trigger: Trigger, file: File) -> TakeEvent:
    data = {
        "path": file.path,
        "name": file.path.rpartition("/")[2],
        "size": file.size,
        "modified_ms": file.modified_ms,
    }
    verdict = judge(trigger.spec, Event(data))
    return TakeEvent(
        name=trigger.name,
        revision=trigger.revision,
        id=file.id,
        outcome=verdict.outcome,
        parameters=verdict.parameters,
        what=file.path[-NAME_CHARS_MAX:],
        why=verdict.why,
    )
