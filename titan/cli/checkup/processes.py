"""Masters and workers that run on this machine, known by their command lines."""

from __future__ import annotations

import contextlib
import itertools
import os
import pwd
import socket
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from titan.common.system_calls import HAS_PROC
from titan.config import DEFAULT_LISTEN, split_addresses
from titan.errors import UserError
from titan.files.data_folders import MARK

MASTER: Final = "master"
WORKER: Final = "worker"
_KINDS: Final = {
    "master": MASTER,
    "node": MASTER,
    "worker": WORKER,
}  # by the command that runs them
_PROGRAMS: Final = ("titan", "titan.cli.main")


class Process(NamedTuple):
    """One of them. `kind`: master or worker; `masters`: whom a worker was told to dial, or where a master
    listens."""

    kind: str
    data: Path
    masters: tuple[str, ...] = ()
    pid: int = 0
    peers: tuple[str, ...] = ()  # of a master, from --peers and --join
    engine: str = ""  # of a worker, from --container-engine
    job_uid: int | None = None  # the user of a worker's jobs, unless all of them are isolated


def running() -> Iterator[Process]:
    """This user's, or all for root, but for those in containers: they see other folders and names."""
    for process in psutil.process_iter(["cmdline", "uids"]):
        if os.geteuid() not in (0, *(process.info["uids"] or ())):
            continue
        words = process.info["cmdline"] or []
        kind = _kind(words)
        if not kind or _is_contained(process.pid):
            continue
        if not (data := _value(words, "--data") or _locked_folder(process)):
            continue
        try:
            folder = Path(process.cwd()) / data
        except psutil.Error:  # it has ended, or hides its folder
            folder = Path(data)
        own = (
            _value(words, "--masters") or _told(process)
            if kind == WORKER
            else _value(words, "--listen") or _address_in(folder)
        )
        peers = _split(f"{_value(words, '--peers')},{_value(words, '--join')}")
        engine = _engine(process, _value(words, "--container-engine"))
        uid = _job_uid(process, words)
        yield Process(kind, folder, _split(own or DEFAULT_LISTEN), process.pid, peers, engine, uid)


def _engine(process: psutil.Process, command: str) -> str:
    """Doctor may run this command, so it takes none from the command line of another user."""
    if command in ("", "none", "podman", "docker"):
        return command
    try:
        return command if set(process.uids()) == {os.geteuid()} else ""
    except psutil.Error:
        return ""


def members(processes: Iterable[Process], masters: Iterable[str]) -> list[Process]:
    """The processes whose command line names one of these masters."""
    known = _endpoints(masters)
    return [one for one in processes if known & _endpoints((*one.masters, *one.peers))]


def names_other_cluster(words: Sequence[str], masters: Iterable[str]) -> bool:
    """Whether a command line names masters, but none of these."""
    named = ",".join(_value(words, one) for one in ("--masters", "--listen", "--peers", "--join"))
    return (
        bool(_split(named))
        and "$" not in named
        and not _endpoints(_split(named)) & _endpoints(masters)
    )


def _endpoints(addresses: Iterable[str]) -> set[tuple[str, str]]:
    """IP addresses and ports, so that localhost:9090 matches 127.0.0.1:9090 and 0.0.0.0:9090."""
    found = set()
    for address in addresses:
        host, _, port = address.rpartition(":")
        try:
            ips = {str(one[4][0]) for one in socket.getaddrinfo(host.strip("[]"), None)}
        except (OSError, UnicodeError):
            ips = {host}
        if ips & {"0.0.0.0", "::"}:  # noqa: S104 - compared, not bound
            ips |= {one.address for each in psutil.net_if_addrs().values() for one in each}
        found |= {(ip, port) for ip in ips}
    return found


def _split(addresses: str) -> tuple[str, ...]:
    try:
        return split_addresses(addresses)
    except UserError:  # such as a variable in a unit file
        return tuple(addresses.replace(",", " ").split())


def _locked_folder(process: psutil.Process) -> str:
    """Return the default data directory that a process uses, by the files that it has open."""
    with contextlib.suppress(psutil.Error):
        folders = (folder for one in process.open_files() for folder in Path(one.path).parents)
        return next((str(folder) for folder in folders if (folder / MARK).exists()), "")
    return ""


def _address_in(data: Path) -> str:
    from titan.cli.servers.own_master import identity_in

    with contextlib.suppress(OSError, ValueError):
        return found.address if (found := identity_in(data)) else ""
    return ""


def _job_uid(process: psutil.Process, words: Sequence[str]) -> int | None:
    if _kind(words) != WORKER or "--require-isolation" in words:
        return None
    try:
        name = _value(words, "--run-as")
        if not name and process.uids().effective == 0:  # Only secure clusters are judged by this.
            from titan.cli.servers.default_job_user import default_name

            name = default_name(process.environ())
        return pwd.getpwnam(name).pw_uid if name else int(process.uids().effective)
    except (KeyError, psutil.Error):
        return None


def _is_contained(pid: int) -> bool:
    """Whether it has another number in a container than here."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:  # It has ended, or this system has no containers.
        return HAS_PROC
    numbers = status.partition("\nNSpid:")[2].partition("\n")[0]
    return len(numbers.split()) > 1


def _told(process: psutil.Process) -> str:
    """A worker's masters, where its environment names them."""
    try:
        return str(process.environ().get("TITAN_MASTERS", ""))
    except psutil.Error:
        return ""


def _kind(words: Sequence[str]) -> str:
    for program, command in itertools.pairwise(words):
        if Path(program).name in _PROGRAMS and command in _KINDS:
            return _KINDS[command]
    return ""


def _value(words: Sequence[str], option: str) -> str:
    for position, word in enumerate(words):
        if word == option:
            return "".join(words[position + 1 : position + 2])
        if word.startswith(f"{option}="):
            return word.partition("=")[2]
    return ""
