"""Files that arrive where triggers look: in folders that all masters see, and in object stores.

Only whole files count. An object store shows none before it is whole; elsewhere a file must be the same at
two looks in a row. The state machine remembers every file that lies there, by its name, size and time, so
none starts two runs and a new leader goes on with the others. Runs as a side task that acts on the leader
only; each look is in a thread of its own.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Mapping
from datetime import datetime
from hashlib import blake2b
from pathlib import Path
from typing import Any, Final, NamedTuple

from titan.api.triggers import NoteTrigger, TakeEvent
from titan.errors import NotLeader, TitanError
from titan.fsm.state.triggers import Trigger
from titan.limits import (
    EVENT_ID_CHARS_MAX,
    NAME_CHARS_MAX,
    TRIGGER_FILES_MAX,
    TRIGGER_FILES_PER_LOOK,
    TRIGGER_LOOK_MS,
    TRIGGER_LOOKS_AT_ONCE,
)
from titan.master.leader.elections import CurrentLeadership
from titan.master.state.replica import Replica
from titan.master.state.stores import reached
from titan.spec.namespaces import spelt
from titan.spec.triggers import FILES, Event, judge

log = logging.getLogger(__name__)

LOOK_PERIOD_S: Final = 0.2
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


class _Watch:
    """One trigger's looks. Forgetting it costs one more look."""

    def __init__(self, revision: int) -> None:
        self.revision = revision
        self.next_s = 0.0
        self.before: dict[str, File] = {}
        self.task: asyncio.Task[None] | None = None


class Arrivals:
    """Looks for files and proposes what follows from them."""

    def __init__(self, replica: Replica, leadership: CurrentLeadership) -> None:
        self._replica = replica
        self._leadership = leadership
        self._watches: dict[str, _Watch] = {}
        self._room = asyncio.Semaphore(TRIGGER_LOOKS_AT_ONCE)

    async def run(self) -> None:
        """Until cancelled."""
        try:
            while True:
                self._begin_looks()
                await asyncio.sleep(LOOK_PERIOD_S)
        finally:
            tasks = [watch.task for watch in self._watches.values() if watch.task is not None]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _begin_looks(self) -> None:
        leads = self._leadership.current is not None
        wanted = {
            name: trigger
            for name, trigger in self._replica.state.triggers.items()
            if leads and trigger.spec.on == FILES and not trigger.is_paused
        }
        for name in [name for name, watch in self._watches.items() if name not in wanted]:
            if self._watches[name].task is None:
                del self._watches[name]
        now_s = asyncio.get_running_loop().time()
        for name, trigger in wanted.items():
            watch = self._watches.get(name)
            if watch is None or (watch.revision != trigger.revision and watch.task is None):
                watch = self._watches[name] = _Watch(trigger.revision)
            if watch.task is None and watch.next_s <= now_s:
                watch.task = asyncio.create_task(self._look(trigger, watch), name=f"files {name}")

    async def _look(self, trigger: Trigger, watch: _Watch) -> None:
        pause_s = (trigger.spec.every_ms or TRIGGER_LOOK_MS) / 1000
        problem = ""
        try:
            async with self._room:
                found = await asyncio.to_thread(look, trigger.spec.what)
            problem = await self._settle(trigger, watch, found)
        except NotLeader:
            return  # the next leader looks anew
        except TitanError as error:
            problem = f"{error}; {error.hint}" if error.hint else str(error)
        except Exception as error:  # a defect must not stop the master, nor what else is looked for
            log.exception("looking for files of %s: a defect", spelt(trigger.name))
            problem = f"internal error: {type(error).__name__}"
        finally:
            watch.next_s = asyncio.get_running_loop().time() + pause_s
            watch.task = None
        if problem != trigger.problem:
            await self._note(trigger, problem=problem)

    async def _settle(self, trigger: Trigger, watch: _Watch, found: Look) -> str:
        """Let whole files that nobody has seen start their runs; answers what is wrong."""
        files, before = found.files, watch.before
        watch.before = files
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
        led = self._leadership.need()
        for start in range(0, len(fresh), TRIGGER_FILES_PER_LOOK):
            some = fresh[start : start + TRIGGER_FILES_PER_LOOK]
            await asyncio.gather(*[led.submit(_command(trigger, file)) for file in some])
        return ""

    async def _note(
        self, trigger: Trigger, *, problem: str = "", gone: tuple[Any, ...] = ()
    ) -> None:
        command = NoteTrigger(
            name=trigger.name, revision=trigger.revision, problem=problem, gone=gone
        )
        try:
            await self._leadership.need().propose(command)
        except TitanError as error:
            log.info("%s: noted later: %s", spelt(trigger.name), error)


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
