"""Findings: what a worker reports about an attempt for clients to act on, as a code and its arguments."""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

Finding = tuple[str, ...]

LEFT_FILES: Final = "left_files"  # the job wrote files that it did not declare
ON_WORKER: Final = "on_worker"  # after `LEFT_FILES`: its worker has some
CALL_FILES: Final = "call_files"  # what a call with `keeps_files` has changed: see `call_finding`
CALL_FILES_ON_WORKER: Final = "call_files_on_worker"  # likewise, and its worker keeps large ones
CALL_FILES_LOST: Final = "call_files_lost"  # likewise, and not all of them were kept
CALL_FILES_UNKNOWN: Final = "call_files_unknown"  # followed by why its worker cannot tell
CALL_FILES_DROPPED: Final = "call_files_dropped"  # of a call without it; the detail names them
OUTSIDE_INPUT: Final = "outside_input"  # last, with `NOT_CACHED`; masters do not store it
NO_PROGRAM: Final = "no_program"  # followed by the name that is not in PATH

LEFT_BEHIND: Final = "it left behind:"  # followed by the names of the files
ONLY_RANK_0: Final = "only rank 0's files are kept"
# In the detail of a success whose background work nobody waits for. A finding has no room for it.
LEFT_RUNNING: Final = "it left background"
BACKGROUND_KILLED: Final = "its background processes were killed"
NOT_CACHED: Final = "it is not cached, because another call's result gave it an absolute path"
OUTDATED: Final = "it got the project's own"  # followed by the names of files
CALL_CHANGES_FILE: Final = ".titan-changes"  # the artifact with a call's `CallChanges`, if any

_OF_CALLS: Final = (CALL_FILES, CALL_FILES_ON_WORKER, CALL_FILES_LOST, CALL_FILES_UNKNOWN)


class CallPlace(NamedTuple):
    """Where and when a call changed files."""

    folder: int  # the first attempt that used it
    turn: int  # grows with each call in it


class CallChanges(msgspec.Struct, frozen=True):
    """What a call did to its folder that its other artifacts do not show. Stored as JSON."""

    deleted: tuple[str, ...] = ()
    folders: tuple[str, ...] = ()  # that exist, perhaps empty


def call_finding(code: str, place: CallPlace, names: str) -> Finding:
    """Masters keep only one argument. `names` are for people."""
    return code, f"{place.folder} {place.turn} {names}"


def read_call_finding(finding: Finding) -> tuple[CallPlace, str]:
    """The inverse of `call_finding`."""
    folder, turn, names = finding[1].split(" ", 2)
    return CallPlace(int(folder), int(turn)), names


def is_of_call(finding: Finding) -> bool:
    """Whether it is about the files that a call has changed."""
    return bool(finding) and finding[0] in _OF_CALLS


def has_lost_work(detail: str) -> bool:
    """Whether threads or processes were still running when the attempt ended."""
    return LEFT_RUNNING in detail or BACKGROUND_KILLED in detail


def program_not_found(name: str, *, path: str) -> str:
    """The detail of an attempt whose program is not in PATH."""
    return f"there is no program {name!r} in PATH={path}"
