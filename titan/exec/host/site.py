"""What a site's environment and file systems mean for the worker's own processes and for jobs."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from titan.common.system_calls import HAS_PROC, ST_NOEXEC
from titan.exec.host.fitness import lack_of_room
from titan.exec.host.job_user import JobUser
from titan.limits import MIB

LIBRARY_PATH: Final = "LD_LIBRARY_PATH"
# As environment modules and GPU images set them.
_TOOLCHAIN: Final = (LIBRARY_PATH, "CUDA_HOME", "CUDA_PATH", "ROCM_PATH")
CERTIFICATES: Final = (
    "SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "NODE_EXTRA_CA_CERTS",
)  # fmt: skip
_EXPORTED: Final = "TITAN_EXPORTED"  # the names that a pool's `setup` has exported
_NOT_EXPORTED: Final = ("_", "PWD", "OLDPWD", "SHLVL", "TMPDIR")  # each job has its own
_PROBE_TIMEOUT_S: Final = 20.0
_SHARED_MEMORY: Final = Path("/dev/shm")  # noqa: S108 - nothing is written there
_SMALL_SHARED_MB: Final = 64  # the default of container runtimes


def loader_variables() -> dict[str, str]:
    """What a process of the worker's own Python may need to start."""
    return {LIBRARY_PATH: path} if (path := os.environ.get(LIBRARY_PATH)) else {}


def toolchain_variables(source: Mapping[str, str]) -> dict[str, str]:
    """What leads programs to the site's libraries."""
    return {name: source[name] for name in _TOOLCHAIN if source.get(name)}


def certificates(source: Mapping[str, str], *, user: JobUser | None) -> dict[str, str]:
    """What leads programs to the site's authorities. An unreadable file would make them trust nobody."""
    return {
        name: source[name]
        for name in CERTIFICATES
        if source.get(name)
        and (user is None or all(user.may_read(Path(one)) for one in source[name].split(":")))
    }


def withheld_certificates(source: Mapping[str, str], *, user: JobUser | None) -> str:
    """Which of those jobs do not get, and why; "" if they get all."""
    given = certificates(source, user=user)
    lost = [f"{one}={source[one]}" for one in CERTIFICATES if source.get(one) and one not in given]
    return f"jobs do not get {', '.join(lost)}: their user cannot read it" if lost else ""


def exported(source: Mapping[str, str]) -> dict[str, str]:
    """What the `setup` of the worker's pool has exported."""
    return {
        name: source[name]
        for name in source.get(_EXPORTED, "").split()
        if name in source and name not in _NOT_EXPORTED and not name.upper().startswith("TITAN_")
    }


def needed_by(python: str) -> dict[str, str]:
    """The loader's variables, if this Python or the worker's does not start without them. Blocks."""
    variables = loader_variables()
    return variables if variables and not all(map(_starts, {python, sys.executable})) else {}


def _starts(python: str) -> bool:
    try:
        argv = (python, "-I", "-S", "-c", "")
        subprocess.run(argv, env={}, capture_output=True, timeout=_PROBE_TIMEOUT_S, check=True)
    except (OSError, subprocess.SubprocessError):
        return False
    return True


def folder_problem(data_dir: Path) -> str:
    """Why it is no good as a data directory; "" if it is."""
    data_dir = data_dir.resolve()
    folder = next(one for one in (data_dir, *data_dir.parents) if os.access(one, os.F_OK))
    if not os.access(folder, os.W_OK | os.X_OK):
        return f"cannot write to {folder}"
    if os.statvfs(folder).f_flag & ST_NOEXEC:
        return f"{folder} is mounted noexec, so jobs cannot run their programs; change --data"
    why = lack_of_room(folder)
    return why and f"no room for jobs in {folder}: {why}"


def report(data_dir: Path) -> tuple[list[tuple[str, str, str]], bool]:
    """Rows for `titan worker --check` (what, whether, and why not or how), and whether jobs can run."""
    problem = folder_problem(data_dir)
    rows = [("data directory", "no" if problem else "yes", problem)]
    if not HAS_PROC:  # Only Linux keeps shared memory in a folder.
        return rows, not problem
    of_shared, shared_mb = _shared_memory()
    is_small = shared_mb <= _SMALL_SHARED_MB
    size = f"{_SHARED_MEMORY} has {shared_mb} MiB" + (
        ", too little for data loaders" if is_small else ""
    )
    of_shared = of_shared and f"{_SHARED_MEMORY} {of_shared}, so `multiprocessing` fails"
    rows.append(("shared memory", "no" if of_shared or is_small else "yes", of_shared or size))
    return rows, not (problem or of_shared)


def _shared_memory() -> tuple[str, int]:
    """Why nothing can be put there, or else its size in MiB."""
    if not _SHARED_MEMORY.is_dir():
        return "is missing", 0
    seen = os.statvfs(_SHARED_MEMORY)
    if seen.f_flag & os.ST_RDONLY or not os.access(_SHARED_MEMORY, os.W_OK | os.X_OK):
        return "is not writable", 0
    if seen.f_blocks and not seen.f_bavail:
        return "is full", 0
    return "", seen.f_blocks * seen.f_frsize // MIB
