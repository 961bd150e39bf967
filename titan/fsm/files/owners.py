"""Finds the runs, artifacts and pipelines that need certain blobs, to name what has lost a file."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator, Iterable
from typing import cast

from titan.fsm.files.blob_refs import Owner, OwnerKind, by_owner
from titan.fsm.state.model import State
from titan.ids import Digest

Losses = dict[Owner, set[Digest]]


def owners_of(state: State, lost: Iterable[Digest]) -> Generator[None, None, Losses]:
    """Return which of these blobs each owner needs. The state may change at every `yield`."""
    inside = {digest: {digest} for digest in lost}  # by blob: itself, or those among its parts
    found: Losses = defaultdict(set)
    if not inside:
        return {}
    indexes = [blob for blob in state.blobs.values() if blob.parts]
    for index in (*indexes, *indexes):  # The second pass reaches the nested ones.
        for part in filter(inside.__contains__, index.parts):
            inside.setdefault(index.digest, set()).update(inside[part])
        yield
    for owner, digests in by_owner(state, with_logs=True):
        for digest in filter(inside.__contains__, digests):
            if owner.kind is not OwnerKind.LOGS:
                found[owner] |= inside[digest]
        yield
    for pack in list(state.log_packs.values()):  # Its runs may be in different namespaces.
        for run in map(state.runs.get, pack.runs if pack.digest in inside else ()):
            if run is not None:
                found[Owner(run.namespace, OwnerKind.RUN, run.id)].add(pack.digest)
        yield
    return dict(found)


def all_owners_of(state: State, lost: Iterable[Digest]) -> Losses:
    """Do all of `owners_of` at once, for a state that no master serves."""
    work = owners_of(state, lost)
    while True:
        try:
            next(work)
        except StopIteration as end:
            return cast("Losses", end.value)
