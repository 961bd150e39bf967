"""The promises of stateful services, judged on the evidence alone."""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator

from chaos.checkers.violation import Violation
from chaos.stateful.evidence import Evidence, Reply
from chaos.stateful.pipelines import STORES, VERSIONED


def check(evidence: Evidence) -> list[Violation]:
    """Every violation."""
    checks = (addressing, durability, one_writer, verdicts)
    return [violation for one in checks for violation in one(evidence)]


def addressing(evidence: Evidence) -> Iterator[Violation]:
    """Every reply comes from the service that was addressed."""
    wrong = (one for one in evidence.replies if one.service != one.target)
    for replies in _groups(wrong, lambda one: (one.client, one.target, one.service)):
        first = replies[0]
        what = (
            f"{first.service} answered {len(replies)} requests of {first.client} to {first.target}"
        )
        yield Violation("addressing", what, (repr(first),))


def durability(evidence: Evidence) -> Iterator[Violation]:
    """Every acknowledged write is in its volume or, after a restore, in a folder that Titan names."""
    for writes in _groups(_writes(evidence), lambda one: (one.service, one.folder)):
        volume, folder = writes[0].service, writes[0].folder
        places = [evidence.current.get(volume), *[folder] * (folder in evidence.restored)]
        found = set().union(*(evidence.kept.get(one, ()) for one in places if one))
        if lost := [one for one in writes if one.value not in found]:
            what = f"{len(lost)} of {len(writes)} writes to {volume} in {folder} are lost"
            yield Violation("durability", what, (repr(lost[0]), repr(lost[-1])))


def one_writer(evidence: Evidence) -> Iterator[Violation]:
    """No server of a volume accepts a write after a later one has acknowledged its first."""
    waived_s = dict(evidence.waivers)
    for writes in _groups(_writes(evidence), lambda one: one.service):
        for old, new in itertools.combinations(_groups(writes, lambda one: one.pid), 2):
            first = new[0]
            since_s = max(first.end_s, waived_s.get(old[0].pid, 0.0))
            late = [one for one in old if one.begin_s > since_s]
            # An acknowledgement that a partition has delayed makes an earlier server look like a later one.
            if late and new[-1].begin_s > old[0].end_s:
                what = (
                    f"{len(late)} writes to {first.service} went to a server that had a successor"
                )
                yield Violation("one writer", what, (repr(first), repr(late[-1])))


def verdicts(evidence: Evidence) -> Iterator[Violation]:
    """After exit code 0 only the new version answers; after 1 only the previous one, and no job starts.

    Any other code leaves the outcome open, but it must be the same for all services of the file.
    """
    running: set[int] = set()
    ends_s = [*(one.begin_s for one in evidence.deploys[1:]), math.inf]
    for deploy, end_s in zip(evidence.deploys, ends_s, strict=False):
        said = f"version {deploy.version} ({deploy.flaw or 'good'}) exited with {deploy.code}"
        allowed = {0: {deploy.version}, 1: running}.get(deploy.code, running | {deploy.version})
        seen = {
            (one.service, one.version)
            for one in evidence.replies
            if one.service in VERSIONED and deploy.settled_s < one.begin_s and one.end_s < end_s
        }
        running = {version for _, version in seen} or allowed
        if deploy.flaw and deploy.code == 0:
            yield Violation("verdict", f"the deploy of {said}")
        elif not running <= allowed or (seen and len(running) > 1):
            yield Violation("verdict", f"the deploy of {said}, and then {sorted(seen)} answered")
        later = evidence.jobs[deploy.jobs_ended :] if deploy.code in (0, 1) else []
        if late := [one for one in later if one.startswith(f"{deploy.version} ")]:
            yield Violation("verdict", f"the deploy of {said}, and then {late} started")


def _writes(evidence: Evidence) -> Iterator[Reply]:
    return (one for one in evidence.replies if one.service in STORES)


def _groups(replies: Iterable[Reply], key: Callable[[Reply], Hashable]) -> list[list[Reply]]:
    groups = defaultdict(list)
    for one in sorted(replies, key=lambda one: one.end_s):
        groups[key(one)].append(one)
    return list(groups.values())
