"""Signals to what may be gone already, and what the death of a parent brings. Part of the warden."""

from __future__ import annotations

import ctypes
import os

from titan.common.system_calls import HAS_PROC

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36


def kill(pid: int, signum: int) -> None:
    """Signal a process."""
    try:
        os.kill(pid, signum)
    except (ProcessLookupError, PermissionError):
        return  # gone, or a program that changed its user: nothing more we may do


def kill_group(group: int, signum: int) -> bool:
    """Signal a group; whether there is such a one."""
    try:
        os.killpg(group, signum)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True


def _prctl(option: int, value: int) -> None:
    if not HAS_PROC:
        return  # The warden polls instead: see `polled_children.py`.
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(option, value, 0, 0, 0) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def become_subreaper() -> None:
    """Make orphaned descendants children of this process instead of init."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def signal_at_parents_death(signum: int) -> None:
    """Have the kernel send it to this process then."""
    _prctl(_PR_SET_PDEATHSIG, signum)
