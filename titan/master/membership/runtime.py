"""Abstracts what a master takes from its machine: the disk, clocks, randomness and process exit.

The defaults are the real ones. A simulation gives its own, which is how whole clusters run on virtual
time with disks that fail. Owns nothing and decides nothing.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from titan.consensus.disk import Disk, OsDisk
from titan.consensus.raft import leave_process
from titan.errors import Fatal
from titan.master.notices.message import Carrier
from titan.master.storage.monitor import machine_memory_bytes
from titan.providers import Provider


def wall_clock_ms() -> int:
    return time.time_ns() // 1_000_000


@dataclass(frozen=True, kw_only=True, slots=True)
class Runtime:
    """The machine of one master."""

    disk: Disk = field(default_factory=OsDisk)  # of the log, its snapshots and the peers' bindings
    clock: Callable[[], float] = time.monotonic  # of elections
    now_ms: Callable[[], int] = wall_clock_ms  # what entries are stamped with
    memory_bytes: int = field(default_factory=machine_memory_bytes)  # sets the default budget
    rng: random.Random = field(default_factory=random.Random)
    carriers: Mapping[str, Carrier] | None = None  # of messages to people, by scheme
    providers: Mapping[str, Provider] | None = None  # of pools, before those that are installed
    on_fatal: Callable[[Fatal], None] = leave_process  # must not return to whoever serves clients
