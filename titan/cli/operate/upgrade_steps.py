"""The next safe step of an upgrade or a rollback, decided from one look at the cluster."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from titan import __version__
from titan.api import commands
from titan.api.masters import version_of
from titan.api.upgrades import RELEASES
from titan.api.workers import WorkerView
from titan.wire.floor import release_order
from titan.wire.messages import ClusterInfo, MasterInfo

_BEHIND_ENTRIES_MAX: Final = 1000  # under load, masters answer at slightly different entries


class Step(NamedTuple):
    """`machine` is a master's address, a worker's ID, or "" for a step that concerns the cluster."""

    action: str
    machine: str
    text: str


FINALIZE: Final = Step("finalize", "", "run `titan cluster finalize`, which rules out a rollback")


@dataclass(frozen=True)
class Progress:
    """`workers` excludes those that are lost. `is_held` concerns the hold of the command alone."""

    info: ClusterInfo
    workers: Sequence[WorkerView]
    is_held: bool

    @property
    def version(self) -> int:
        """The cluster's version."""
        return version_of(self.info)

    @property
    def supported(self) -> int:
        """The newest cluster version that a master supports."""
        return max(self.version, *(one.supports for one in self.info.masters))

    @property
    def target(self) -> str:
        """The newest release on a master or, until one can raise the version, in this client."""
        releases = [one.release for one in self.info.masters]
        if self.supported == self.version:
            releases.append(__version__)
        return max(releases, key=release_order)

    @property
    def has_old_worker(self) -> bool:
        """Whether a worker of the previous release is left, which may finish tasks that are held."""
        return any(
            release_order(one.version)[:2] < release_order(__version__)[:2] for one in self.workers
        )

    def next_step(self) -> Step:
        """Return what to do next in an upgrade."""
        return self.before_finalizing() or self._worker_step() or self._last_step()

    def before_finalizing(self) -> Step | None:
        """Return what the masters need before the version can rise."""
        if unready := self._unready_master():
            return unready
        for master in self._followers_first():
            is_older = release_order(master.release) < release_order(self.target)
            if is_older or master.supports < self.supported:
                return _on_master("upgrade", master, release=self.target)
        for master in self._followers_first():
            if master.has_hold_option:
                text = f"restart the master {master.address} without --hold-version"
                return Step("restart", master.address, text)
        return None

    def older_workers(self) -> list[WorkerView]:
        """Return the workers that are yet to be upgraded."""
        wanted = release_order(self.target)
        return [one for one in self.workers if release_order(one.version) < wanted]

    def next_step_back(self) -> Step | None:
        """Return what to do next in a rollback, or None once the hold keeps nothing back."""
        release = RELEASES.get(self.version, f"the release of version {self.version}")
        masters = [one for one in self._followers_first() if one.supports > self.version]
        is_behind = bool(masters) or self.version < commands.VERSION
        for worker in self.workers if is_behind and self.version in RELEASES else ():
            if release_order(worker.version)[:2] > release_order(release)[:2]:
                return _on_worker("roll_back", worker, release=release)
        unready = self._unready_master()
        return unready or (
            _on_master("roll_back", masters[0], release=release) if masters else None
        )

    def _followers_first(self) -> list[MasterInfo]:
        return sorted(self.info.masters, key=lambda one: (one.role == "leader", one.address))

    def _unready_master(self) -> Step | None:
        """Stopping another master now could cost the quorum."""
        newest = max(one.applied_index for one in self.info.masters)
        for master in self._followers_first():
            name = f"the master {master.address}"
            if master.role == "down":
                text = f"start {name} or wait for it, and stop no other master until then"
                return Step("wait", master.address, text)
            if master.is_learner or newest - master.applied_index > _BEHIND_ENTRIES_MAX:
                return Step("wait", master.address, f"wait until {name} has caught up")
        return None

    def _worker_step(self) -> Step | None:
        for worker in self.workers:
            if worker.state == "restarting":
                return Step("wait", worker.id, f"wait until the worker {_name(worker)} is back")
        older = sorted(self.older_workers(), key=lambda one: one.state == "disconnected")
        return _on_worker("upgrade", older[0], release=self.target) if older else None

    def _last_step(self) -> Step:
        if self.supported > self.version:
            return FINALIZE
        first = self._followers_first()[0]
        step = _on_master("upgrade", first, release="the next release")
        done = (
            f"if {self.target} is the one that you want, end the hold with `titan cluster finalize`"
        )
        return step._replace(text=f"{step.text}; {done}")


def _name(worker: WorkerView) -> str:
    return f"{worker.name} ({worker.id})" if worker.name else worker.id


def _on_master(action: str, master: MasterInfo, *, release: str) -> Step:
    text = f"install {release} on the master {master.address} and restart it"
    return Step(action, master.address, text + " without --hold-version" * master.has_hold_option)


def _on_worker(action: str, worker: WorkerView, *, release: str) -> Step:
    return Step(
        action, worker.id, f"install {release} on the worker {_name(worker)} and restart it"
    )
