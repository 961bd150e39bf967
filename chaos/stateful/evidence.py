"""What a run leaves behind: the clients' ledgers, the operator's notes, and the volumes' folders."""

from __future__ import annotations

import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

_VALUE: Final = re.compile(r"w[0-9a-f]{32}")
_READ_TIMEOUT_S: Final = 120.0
_READ_POSTGRES: Final = "echo 'select value from ledger' | postgres --single -D pg postgres"
_READ_REDIS: Final = """
redis-server --port 0 --unixsocket socket --appendonly yes --dir . >/dev/null &
until test "$(redis-cli -s socket ping 2>&1)" = PONG; do kill -0 $! || exit; sleep 0.1; done
redis-cli -s socket smembers ledger && redis-cli -s socket shutdown nosave
"""


class Folder(NamedTuple):
    """One copy of a volume."""

    machine: str
    name: str


class Reply(msgspec.Struct, frozen=True, kw_only=True):
    """An acknowledged request of `client` to `target`; from `service` on, what the server said it is."""

    client: str
    target: str
    value: str
    begin_s: float
    end_s: float
    service: str
    version: int
    machine: str
    pid: int
    directory: str

    @property
    def folder(self) -> Folder:
        """Where a store wrote the value."""
        return Folder(self.machine, self.directory.rpartition("/volumes/")[2].partition("/")[0])


@dataclass(kw_only=True)
class Deploy:
    """One deploy of the application. Its verdict must hold from `settled_s` until the next begins."""

    version: int
    flaw: str
    code: int
    begin_s: float
    settled_s: float
    jobs_ended: int  # how many lines `Evidence.jobs` had when the command returned


class Waiver(NamedTuple):
    """The operator allowed two writers: this process may write on until its machine has reconnected."""

    pid: int
    until_s: float


@dataclass(kw_only=True)
class Evidence:
    """All that the checks see."""

    replies: list[Reply] = field(default_factory=list)
    deploys: list[Deploy] = field(default_factory=list)
    jobs: list[str] = field(default_factory=list)  # "VERSION NAME", in the order of their starts
    waivers: list[Waiver] = field(default_factory=list)
    restored: set[Folder] = field(default_factory=set)  # those that the operator asked to replace
    current: dict[str, Folder] = field(default_factory=dict)  # by volume
    kept: dict[Folder, set[str]] = field(default_factory=dict)  # the values of those Titan names


class Ledgers:
    """Follows the files that the clients append to."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._offsets: dict[Path, int] = {}

    def read(self) -> list[Reply]:
        """The replies since the last call."""
        replies = []
        for path in self._folder.glob("*.ledger"):
            with path.open("rb") as file:
                file.seek(self._offsets.get(path, 0))
                *lines, rest = file.read().split(b"\n")
                self._offsets[path] = file.tell() - len(rest)
            replies += [msgspec.json.decode(line, type=Reply) for line in lines]
        return sorted(replies, key=lambda one: one.end_s)


def values_in(data: Path, *, user: str) -> set[str]:
    """What a store recovers from a copy of its data; nothing if that is missing or damaged."""
    if not data.is_dir():
        return set()
    script = _READ_POSTGRES if (data / "pg").is_dir() else _READ_REDIS
    with tempfile.TemporaryDirectory() as scratch:
        subprocess.run(["cp", "-a", f"{data}/.", scratch], check=True)
        shutil.chown(scratch, user)
        Path(scratch, "pg", "postmaster.pid").unlink(missing_ok=True)
        done = subprocess.run(
            ["sh", "-c", script], cwd=scratch, user=user, text=True, capture_output=True,
            timeout=_READ_TIMEOUT_S, check=False,
        )  # fmt: skip
    return set(_VALUE.findall(done.stdout))
