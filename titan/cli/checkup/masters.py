"""The masters, as this machine and as they themselves see each other."""

from __future__ import annotations

import asyncio
import os
import ssl
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple, TypeVar

import msgspec

from titan.api.backups import BackupPlanView, ListBackupPlans
from titan.api.base import Query
from titan.api.channels import ChannelView, ListChannels
from titan.api.workers import ListWorkers, WorkerView
from titan.cli import ask, output
from titan.cli.checkup.findings import OK, WRONG, Finding, judged
from titan.cli.checkup.processes import WORKER, Process
from titan.errors import TimedOut, TitanError
from titan.limits import BACKUP_LATE_MS
from titan.sdk.transport.discovery import namespace_of_process
from titan.security.credentials import Credentials
from titan.security.login import find
from titan.spec.data_folders import CREDENTIALS
from titan.spec.version_gates import Since
from titan.wire.connection import Connection
from titan.wire.endpoint import dial
from titan.wire.handler import Refusing
from titan.wire.messages import (
    ROLE_CLIENT,
    ClusterInfo,
    GetCluster,
    Hello,
    MasterInfo,
    Read,
    ReadDone,
)

TIMEOUT_S: Final = 5.0
CLOCK_WRONG_MS: Final = 30_000  # what masters take for a wrong clock, too
CLOCK_NOTE_MS: Final = 2_000
SLOW_S: Final = 0.3  # to connect, which takes some round trips

T = TypeVar("T")


class Seen(NamedTuple):
    """What one master says of all of them. `took_s`: its answer; `ahead_ms`: its clock, before ours."""

    info: ClusterInfo
    took_s: float
    ahead_ms: float
    channels: tuple[ChannelView, ...] = ()
    backups: tuple[BackupPlanView, ...] = ()
    workers: tuple[WorkerView, ...] = ()


async def look(addresses: Iterable[str], *, here: Sequence[Process] = ()) -> list[Finding]:
    """Ask the masters at these addresses, and all that they know of, also about workers among `here`."""
    seen: dict[str, Seen | TitanError] = {}
    wanted = set(addresses)
    held = find(sorted(wanted)) or _of_machine(
        here
    )  # by what people typed; they count at every master
    tls = None if held is None else held.client
    has_workers = any(one.kind == WORKER for one in here)
    while missing := sorted(wanted - seen.keys()):
        answers = await asyncio.gather(
            *(_ask(each, tls, about_workers=has_workers) for each in missing)
        )
        seen.update(zip(missing, answers, strict=True))
        infos = [each.info for each in answers if isinstance(each, Seen)]
        wanted |= {master.address for info in infos for master in info.masters if master.address}
    return [*_findings(seen, is_client=not here), *_workers(seen, here)]


def _of_machine(here: Iterable[Process]) -> Credentials | None:
    """The certificate of a master or worker here, where nobody has signed in."""
    for process in here:
        folder = process.data / CREDENTIALS
        if os.access(folder, os.X_OK) and (held := Credentials(folder)).exist:
            return held
    return None


async def _ask(
    address: str, tls: ssl.SSLContext | None, *, about_workers: bool
) -> Seen | TitanError:
    try:
        hello = Hello(role=ROLE_CLIENT, id="doctor")
        begun = time.perf_counter()
        connection = await dial(address, hello, Refusing(), timeout_s=TIMEOUT_S, tls=tls)
        took_s = time.perf_counter() - begun
        try:
            asked_ms = time.time() * 1000
            info = await connection.call(GetCluster(), timeout_s=TIMEOUT_S)
            answered_ms = time.time() * 1000
            assert isinstance(info, ClusterInfo)
            its_own = next((each for each in info.masters if each.address == address), None)
            told: tuple[ChannelView, ...] = ()
            kept: tuple[BackupPlanView, ...] = ()
            if its_own is not None and its_own.version >= Since.CHANNELS:
                told = await _read(connection, ListChannels(), tuple[ChannelView, ...])
            if its_own is not None and its_own.cluster_version >= Since.BACKUPS:
                kept = await _read(connection, ListBackupPlans(), tuple[BackupPlanView, ...])
            workers: tuple[WorkerView, ...] = ()
            if about_workers:
                workers = await _read(connection, ListWorkers(), tuple[WorkerView, ...])
        finally:
            connection.close()
    except TitanError as error:
        if not error.hint and await ask.anyone_listens((address,)):
            error.hint = "it hangs, or another program has its port: ss -ltnp there"
        return error
    now_ms = its_own.now_ms if its_own is not None else 0
    ahead_ms = now_ms - (asked_ms + answered_ms) / 2 if now_ms else 0.0
    return Seen(info, took_s, ahead_ms, told, kept, workers)


async def _read(connection: Connection, query: Query, answer: type[T]) -> T:
    """From this master's own state; an older one would not know the question."""
    asked = Read(query=msgspec.msgpack.encode(query), stale=True, namespace=namespace_of_process())
    done = await connection.call(asked, timeout_s=TIMEOUT_S)
    assert isinstance(done, ReadDone)
    return msgspec.msgpack.decode(done.value, type=answer)


def _findings(seen: dict[str, Seen | TitanError], *, is_client: bool = False) -> Iterator[Finding]:
    answers = [one for one in seen.values() if isinstance(one, Seen)]
    up = {each.address for one in answers for each in one.info.masters if each.role != "down"}
    for address, answer in sorted(seen.items()):
        if isinstance(answer, TitanError):
            yield _silent(address, answer, is_up=address in up, is_client=is_client)
            continue
        yield judged(
            f"master {address}",
            f"answers in {answer.took_s * 1000:.0f} ms",
            note=answer.took_s > SLOW_S,
            remedy="it is busy or far away",
        )
        yield judged(
            "its clock",
            f"{abs(answer.ahead_ms) / 1000:.1f} s {'ahead of' if answer.ahead_ms > 0 else 'behind'} ours",
            wrong=abs(answer.ahead_ms) > CLOCK_WRONG_MS,
            note=abs(answer.ahead_ms) > CLOCK_NOTE_MS,
            remedy="let chrony or systemd-timesyncd set the clocks of both machines",
        )
    views = {address: one.info for address, one in seen.items() if isinstance(one, Seen)}
    if views:
        yield from _together(views)
        lists = [one.channels for one in seen.values() if isinstance(one, Seen)]
        known = max(lists, key=len)
        yield from _untold(known)
        plans = max((one.backups for one in seen.values() if isinstance(one, Seen)), key=len)
        yield from _backups(plans, now_ms=int(time.time() * 1000))


def _silent(address: str, error: TitanError, *, is_up: bool, is_client: bool) -> Finding:
    """A master that does not answer. Clients need one that does, workers and masters need all."""
    if is_up:
        return judged(
            f"master {address}",
            f"{error}; other masters reach it",
            wrong=not is_client,
            note=True,
            remedy="commands go through the others"
            if is_client
            else "look at names, routes and firewalls between this machine and it",
        )
    if error.hint:
        remedy = error.hint
    elif isinstance(error, TimedOut):
        remedy = "is its machine up, and does a firewall let this one in?"
    elif is_client:
        remedy = "name yours by --masters or TITAN_MASTERS; titan up starts a cluster here"
    else:
        remedy = "is it running, and the name right? journalctl -u titan-node there says why not"
    return Finding(f"master {address}", WRONG, str(error), remedy)


def _workers(seen: dict[str, Seen | TitanError], here: Iterable[Process]) -> Iterator[Finding]:
    """Whether the masters know the workers of this machine, and give them jobs."""
    answers = [one for one in seen.values() if isinstance(one, Seen)]
    states = {str(each.id): each.state for one in answers for each in one.workers}
    for process in here:
        try:
            own = (process.data / "worker-id").read_text().strip() if process.pid else ""
        except OSError:
            continue  # that its folder cannot be read is said elsewhere
        if process.kind != WORKER or not own or not answers:
            continue
        state = states.get(own, "unknown to the masters")
        is_out = state in {"cordoned", "draining"}
        yield judged(
            f"worker {own}",
            state,
            wrong=state != "online" and not is_out,
            note=is_out,
            remedy=f"it takes no new jobs: titan workers uncordon {own}"
            if is_out
            else "its log says why: journalctl -u titan-worker -n 20",
        )


def _together(views: dict[str, ClusterInfo]) -> Iterator[Finding]:
    leaders = {info.leader for info in views.values() if info.leader}
    yield judged(
        "leader",
        " and ".join(sorted(leaders)) or "none",
        wrong=len(leaders) != 1,
        remedy="a majority of the masters has to run and to reach one another",
    )
    for address, info in sorted(views.items()):
        lost = [
            each.address
            for each in info.masters
            if each.role == "down" and each.address in views and not each.impostor
        ]
        if lost:
            yield Finding(
                f"from {address}", WRONG, f"cannot reach {', '.join(lost)}, which this machine can",
                "masters dial one another at their --listen addresses: look at firewalls and routes",
            )  # fmt: skip
    masters = max(views.values(), key=lambda info: len(info.masters)).masters
    for each in masters:
        if each.impostor:
            yield Finding(
                f"data of {each.address}", WRONG, "lost or swapped: it is not the member that it was",
                "start it with its old data; or titan cluster remove "
                f"{each.address}, then start it with an empty folder and --join",
            )  # fmt: skip
    yield from _versions(masters)
    for each in masters:
        if each.untraced:
            yield Finding(
                f"traces of {each.address}", WRONG, each.untraced,
                "OTEL_EXPORTER_OTLP_… of the masters say where to and how: docs/traces.md",
            )  # fmt: skip
    voters = [each for each in masters if not each.is_learner]
    yield judged(
        "masters",
        f"{len(voters)}: {'none' if len(voters) < 3 else (len(voters) - 1) // 2} may fail",
        note=len(voters) % 2 == 0,
        remedy="an even number survives no more than one fewer does: add or remove one",
    )


def _untold(channels: Iterable[ChannelView]) -> Iterator[Finding]:
    for one in channels:
        yield judged(
            f"channel {one.name}",
            one.problem or "its last message arrived",
            wrong=bool(one.problem),
            remedy=f"see to that, then try it: titan channels test {one.name}",
        )


def _backups(plans: Iterable[BackupPlanView], *, now_ms: int) -> Iterator[Finding]:
    for one in plans:
        late_ms = now_ms - one.next_ms if one.next_ms else 0
        found = (
            f"the last one was made {output.ago(one.done_ms)} ago" if one.done_ms else "none yet"
        )
        if one.problem:
            found = f"{found}; {one.problem}"
        elif late_ms > BACKUP_LATE_MS:
            found = f"{found}; the next was due {output.ago(one.next_ms)} ago"
        elif one.left_out_count:
            found = f"{found}, without {one.left_out_count} files that no master has any more"
        yield judged(
            f"backups to {one.to}",
            found,
            wrong=bool(one.problem) or late_ms > BACKUP_LATE_MS,
            note=bool(one.left_out_count),
            remedy="titan cluster backups show"
            if not one.problem
            else "see to that; it is tried again by itself, and at once after `titan cluster backups set`",
        )


def _versions(masters: tuple[MasterInfo, ...]) -> Iterator[Finding]:
    versions = {each.version for each in masters if each.role != "down"}
    if held := [each.address for each in masters if each.holds_version]:
        yield judged(
            "versions",
            f"version {min(versions)} is held by {', '.join(held)}: older masters can come back",
            note=True,
            remedy="when nobody wants to go back, restart them one by one without --hold-version",
        )
    elif len(versions) > 1:
        old = [each.address for each in masters if each.version == min(versions)]
        yield judged(
            "versions",
            f"{', '.join(old)} cannot do what the others can",
            note=True,
            remedy="the cluster works as the oldest one does: upgrade it",
        )
    elif versions:
        yield Finding("versions", OK, "the same on all masters")
