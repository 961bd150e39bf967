"""The masters, as this machine and as they themselves see each other."""

from __future__ import annotations

import asyncio
import math
import os
import ssl
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from titan.api.masters import QUORUM_HINT
from titan.api.workers import ListWorkers, WorkerView
from titan.cli import ask
from titan.cli.checkup import integrations, recovery
from titan.cli.checkup.findings import OK, WRONG, Finding, judged
from titan.cli.checkup.processes import WORKER, Process, members
from titan.errors import NotLeader, TimedOut, TitanError
from titan.files.data_folders import CREDENTIALS
from titan.limits import CLIENT_DIAL_TIMEOUT_S, RTT_BUDGET_MEASURED_MS_MAX
from titan.sdk.transport.discovery import namespace_of_process, selected_masters
from titan.security.certificates import digests_of
from titan.security.credentials import Credentials
from titan.security.login import find
from titan.wire.connection import Connection
from titan.wire.endpoint import ask_roots, dial
from titan.wire.handler import Refusing
from titan.wire.messages import (
    ROLE_CLIENT,
    ClusterInfo,
    GetCluster,
    Hello,
    MasterInfo,
    Welcome,
)
from titan.wire.mixed_clusters import refuse_mixed

TIMEOUT_S: Final = 5.0
CLOCK_WRONG_MS: Final = 30_000  # what masters take for a wrong clock, too
CLOCK_NOTE_MS: Final = 2_000
SLOW_S: Final = 0.3  # for one round trip on an open connection


class Seen(NamedTuple):
    """What one master says of all of them. `took_s`: its answer; `ahead_ms`: its clock, before ours."""

    info: ClusterInfo
    took_s: float
    ahead_ms: float
    integrations: tuple[Finding, ...] = ()
    workers: tuple[WorkerView, ...] | None = ()  # None: unknown, for want of a leader
    welcome: Welcome | None = None


class Report(NamedTuple):
    """`masters`: all addresses of the cluster. `processes`: its masters and workers on this machine."""

    findings: list[Finding]
    masters: list[str]
    processes: list[Process]


async def look(
    addresses: Iterable[str], *, here: Sequence[Process] = (), are_members: bool = False
) -> Report:
    """Ask these masters and all that they know. `here` can span clusters, unless `are_members`."""
    seen: dict[str, Seen | TitanError] = {}
    wanted = set(addresses)
    own = list(here) if are_members else members(here, wanted)
    held = find(sorted(wanted)) or next(_credentials(own), None)
    if held is None and here and not own:
        held = await _of_same_ca(here, sorted(wanted))
    tls = None if held is None else held.client
    has_workers = any(one.kind == WORKER for one in here)
    while missing := sorted(wanted - seen.keys()):
        answers = await asyncio.gather(
            *(_ask(each, tls, needs_workers=has_workers) for each in missing)
        )
        seen.update(zip(missing, answers, strict=True))
        infos = [each.info for each in answers if isinstance(each, Seen)]
        wanted |= {master.address for info in infos for master in info.masters if master.address}
    answered = [one.info for one in seen.values() if isinstance(one, Seen)]
    named = {master.address for info in answered for master in info.masters}
    for removed in (wanted & set(selected_masters())) - named if named else ():
        if not isinstance(seen[removed], Seen):  # A login keeps all addresses that it has known.
            del seen[removed]
            wanted.remove(removed)
    own = own if are_members else members(here, wanted)
    if mixed := _mixed(seen):  # comparing their masters would only mislead
        return Report([mixed], sorted(wanted), own)
    found = [*_findings(seen, is_client=not own), *_workers(seen, own), *_outdated_workers(seen)]
    return Report(found, sorted(wanted), own)


def _mixed(seen: dict[str, Seen | TitanError]) -> Finding | None:
    greetings = {
        at: one.welcome for at, one in seen.items() if isinstance(one, Seen) and one.welcome
    }
    try:
        for address, welcome in greetings.items():
            refuse_mixed(address, welcome, others=greetings)
    except TitanError as error:
        return judged("masters", str(error), wrong=True, remedy=error.hint)
    return None


def _credentials(processes: Iterable[Process]) -> Iterator[Credentials]:
    """Their certificates. Those of masters come first, because they can read more."""
    for process in sorted(processes, key=lambda one: one.kind == WORKER):
        folder = process.data / CREDENTIALS
        if os.access(folder, os.X_OK) and (held := Credentials(folder)).exist:
            yield held


async def _of_same_ca(here: Sequence[Process], addresses: Iterable[str]) -> Credentials | None:
    """A local certificate from the CA of masters that no local command line names."""
    for address in addresses:
        with suppress(TitanError):
            roots = digests_of((await ask_roots(address)).certificates)
            return next((one for one in _credentials(here) if any(map(one.trusts, roots))), None)
    return None


async def _ask(
    address: str, tls: ssl.SSLContext | None, *, needs_workers: bool
) -> Seen | TitanError:
    try:
        hello = Hello(role=ROLE_CLIENT, id="doctor")
        connection = await dial(
            address, hello, Refusing(), timeout_s=CLIENT_DIAL_TIMEOUT_S, tls=tls
        )
        try:
            pings_s: list[float] = []  # the call also waits for the other masters
            connection.measure(pings_s.append)
            asked_ms = time.time() * 1000
            info = await connection.call(GetCluster(), timeout_s=TIMEOUT_S)
            answered_ms = time.time() * 1000
            assert isinstance(info, ClusterInfo)
            its_own = next((each for each in info.masters if each.address == address), None)
            checked = (*await integrations.look(connection), *await recovery.look(connection))
            workers = await _list_workers(connection, needs_workers) if info.leader else None
        finally:
            connection.hang_up()
    except TitanError as error:
        if not error.hint and await ask.anyone_listens((address,)):
            error.hint = (
                "the master is hung, or another program is using its port: run ss -ltnp on "
                "its machine"
            )
        return error
    now_ms = its_own.now_ms if its_own is not None else 0
    ahead_ms = now_ms - (asked_ms + answered_ms) / 2 if now_ms else 0.0
    took_s = pings_s[0] if pings_s else (answered_ms - asked_ms) / 1000
    return Seen(info, took_s, ahead_ms, checked, workers, connection.welcome)


async def _list_workers(connection: Connection, is_needed: bool) -> tuple[WorkerView, ...] | None:
    namespace = namespace_of_process() or connection.welcome.namespace
    try:
        return await integrations.read(connection, ListWorkers(), tuple[WorkerView, ...], namespace)
    except NotLeader:
        return None
    except TitanError:  # not every role may list them
        if is_needed:
            raise
        return ()


def _findings(seen: dict[str, Seen | TitanError], *, is_client: bool = False) -> Iterator[Finding]:
    answers = [one for one in seen.values() if isinstance(one, Seen)]
    up = {each.address for one in answers for each in one.info.masters if each.role != "down"}
    for address, answer in sorted(seen.items()):
        if isinstance(answer, TitanError):
            yield _silent(address, answer, is_up=address in up, is_client=is_client)
            continue
        yield judged(
            f"master {address}",
            f"responds in {answer.took_s * 1000:.0f} ms",
            note=answer.took_s > SLOW_S,
            remedy="the master is overloaded or network latency is high",
        )
        yield judged(
            "its clock",
            f"{abs(answer.ahead_ms) / 1000:.1f} s {'ahead of' if answer.ahead_ms > 0 else 'behind'} ours",
            wrong=abs(answer.ahead_ms) > CLOCK_WRONG_MS,
            note=abs(answer.ahead_ms) > CLOCK_NOTE_MS,
            remedy="synchronize both clocks with chrony or systemd-timesyncd",
        )
    views = {address: one.info for address, one in seen.items() if isinstance(one, Seen)}
    if views:
        yield from _together(views)
        newest = seen[max(views, key=lambda address: _applied_index(views[address], address))]
        yield from newest.integrations if isinstance(newest, Seen) else ()


def _applied_index(info: ClusterInfo, address: str) -> int:
    return next((one.applied_index for one in info.masters if one.address == address), -1)


def _silent(address: str, error: TitanError, *, is_up: bool, is_client: bool) -> Finding:
    """A master that does not answer. Clients need one that does, workers and masters need all."""
    if is_up:
        return judged(
            f"master {address}",
            f"{error}; other masters reach it",
            wrong=not is_client,
            note=True,
            remedy="commands use the other masters"
            if is_client
            else "check DNS, routes and firewalls between this machine and the master",
        )
    if error.hint:
        remedy = error.hint
    elif isinstance(error, TimedOut):
        remedy = "check that its machine is up and that no firewall blocks the connection"
    elif is_client:
        remedy = "set --masters or TITAN_MASTERS, or start a local cluster with titan up"
    else:
        remedy = (
            "check the address and that the master is running: journalctl -u titan-node on "
            "its machine"
        )
    return Finding(f"master {address}", WRONG, str(error), remedy)


def _workers(seen: dict[str, Seen | TitanError], here: Iterable[Process]) -> Iterator[Finding]:
    """Whether the masters know the workers of this machine, and give them jobs."""
    answers = [one for one in seen.values() if isinstance(one, Seen) and one.workers is not None]
    states = {str(each.id): each.state for one in answers for each in one.workers or ()}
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
            remedy=f"it accepts no new jobs: titan workers uncordon {own}"
            if is_out
            else "check its log: journalctl -u titan-worker -n 20",
        )


def _outdated_workers(seen: dict[str, Seen | TitanError]) -> Iterator[Finding]:
    workers = (each for one in seen.values() if isinstance(one, Seen) for each in one.workers or ())
    old = {each.id: each for each in workers if each.outdated and each.state != "lost"}
    if names := [f"{each.name or each.id} ({each.version})" for each in old.values()]:
        more = f" and {len(names) - 5} more" if len(names) > 5 else ""
        yield judged(
            "worker versions",
            f"older than the masters: {', '.join(names[:5])}{more}",
            note=True,
            remedy="upgrade these workers: they lack newer features",
        )


def _together(views: dict[str, ClusterInfo]) -> Iterator[Finding]:
    leaders = {info.leader for info in views.values() if info.leader}
    yield judged(
        "leader",
        " and ".join(sorted(leaders)) or "none",
        wrong=len(leaders) != 1,
        remedy=f"a quorum (a majority of the masters) is needed: {QUORUM_HINT}",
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
                "masters connect to each other at their --listen addresses: check "
                "firewalls and routes",
            )  # fmt: skip
    masters = max(views.values(), key=lambda info: len(info.masters)).masters
    for each in masters:
        if each.impostor:
            yield Finding(
                f"data of {each.address}", WRONG, "lost or swapped: its member ID has changed",
                "start it with its old data; or titan cluster remove "
                f"{each.address}, then start it with an empty folder and --join",
            )  # fmt: skip
    yield from _versions(masters)
    yield from _distance(masters)
    for each in masters:
        for error in each.service_errors:
            remedy = (
                f"this is a bug in Titan: report it with the traceback in the log of {each.address}"
            )
            yield Finding("leader service", WRONG, error, remedy)
        if each.untraced:
            yield Finding(
                f"traces of {each.address}", WRONG, each.untraced,
                "check OTEL_EXPORTER_OTLP_… on the masters: docs/operate/tracing.md",
            )  # fmt: skip
    voters = [each for each in masters if not each.is_learner]
    yield judged(
        "masters",
        f"{len(voters)}: {'none' if len(voters) < 3 else (len(voters) - 1) // 2} may fail",
        note=len(voters) % 2 == 0,
        remedy="an even number of masters adds no fault tolerance: add or remove one",
    )


def _distance(masters: tuple[MasterInfo, ...]) -> Iterator[Finding]:
    """Whether election timeouts suit the round trips that the masters have measured."""
    learners = {each.address for each in masters if each.is_learner}
    links = [
        (took_ms, each, peer) for each in masters for peer, took_ms in each.round_trips_ms.items()
    ]
    if not links:
        return
    longest_ms, source, target = max(links, key=lambda link: link[0])
    is_too_far = any(
        took_ms > each.rtt_budget_ms
        # A budget follows the distance to a learner once that votes.
        and not (peer in learners and took_ms <= RTT_BUDGET_MEASURED_MS_MAX)
        for took_ms, each, peer in links
    )
    wanted_ms = math.ceil(longest_ms * 1.2 / 50) * 50
    yield judged(
        "round trips",
        f"up to {longest_ms} ms ({source.address} to {target}); "
        f"--rtt-budget is {source.rtt_budget_ms}ms in effect",
        note=is_too_far,
        remedy=f"elections may fail or repeat: start every master with --rtt-budget {wanted_ms}ms",
    )


def _versions(masters: tuple[MasterInfo, ...]) -> Iterator[Finding]:
    versions = {each.version for each in masters if each.role != "down"}
    if held := [each.address for each in masters if each.holds_version]:
        yield judged(
            "versions",
            f"version {min(versions)} is held by {', '.join(held)} to allow a rollback",
            note=True,
            remedy="`titan cluster upgrade` names the next step towards finishing the upgrade",
        )
    elif len(versions) > 1:
        old = [each.address for each in masters if each.version == min(versions)]
        yield judged(
            "versions",
            f"older than the other masters: {', '.join(old)}",
            note=True,
            remedy="the cluster is limited to the features of its oldest master: upgrade it",
        )
    elif versions:
        yield Finding("versions", OK, "the same on all masters")
