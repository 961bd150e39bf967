"""The Unix users of installed services: masters, workers and jobs each have their own.

A job that can read a master's data directory is an admin of the cluster, and one that can read a worker's
sees the files of every namespace. The worker runs as root because only root can start jobs as another user.
"""

from __future__ import annotations

import grp
import os
import pwd
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from titan.errors import UserError

MASTER_USER: Final = "titan"
WORKER_USER: Final = "root"
JOB_USER: Final = "titan-job"
HOMES: Final = Path("/var/lib")
_PROBE_TIMEOUT_S: Final = 30.0


def create(name: str) -> None:
    """Creates a system user unless it exists, and checks that it can run Titan. Raises `UserError`."""
    try:
        pwd.getpwnam(name)
    except KeyError:
        _add(name)
    if not _can_run_titan(pwd.getpwnam(name)):
        raise UserError(
            f"the user {name} cannot run this installation of Titan ({sys.executable})",
            hint="install Titan and its Python outside home directories, for example in /opt/titan; "
            "or use --as USER to run the service and its jobs as one user",
        )


def _add(name: str) -> None:
    command = ["useradd", "--system", "--user-group", "--create-home"]
    command += ["--home-dir", str(HOMES / name), "--shell", "/bin/sh"]
    if name == JOB_USER:
        gpu_groups = {"video", "render"} & {group.gr_name for group in grp.getgrall()}
        command += ["--groups", ",".join(sorted(gpu_groups))]
    done = subprocess.run([*command, name], capture_output=True, text=True, check=False)
    if done.returncode:
        raise UserError(f"cannot create the user {name}: {done.stderr.strip()}")


def _can_run_titan(user: pwd.struct_passwd) -> bool:
    try:
        subprocess.run(
            [sys.executable, "-c", "import titan.errors"],
            user=user.pw_uid,
            group=user.pw_gid,
            extra_groups=os.getgrouplist(user.pw_name, user.pw_gid),
            cwd="/",
            capture_output=True,
            timeout=_PROBE_TIMEOUT_S,
            check=True,
        )
    except (OSError, subprocess.SubprocessError):
        return False
    return True


def give(folder: Path, *, user: str) -> None:
    """Makes `user` the owner of a data directory and of everything in it. Links are not followed."""
    shutil.rmtree(folder / "releases", ignore_errors=True)  # Jobs could change this code.
    command = ["chown", "--recursive", "--no-dereference", f"{user}:", str(folder.resolve())]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise UserError(f"cannot change the owner of {folder} to {user}: {done.stderr.strip()}")
