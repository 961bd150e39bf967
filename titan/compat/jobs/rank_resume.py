"""Finds the last save that all ranks of a multi-node job have completed, by names and counts."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from titan.compat.jobs.rank_peers import Held, Series, is_state, series_in, shape_of
from titan.compat.jobs.rank_saves import LATE, Lacking, Number, RankSaves, Save, Saves, read
from titan.exec.attempt_errors import CannotStart
from titan.exec.blobs.cache import FileCache
from titan.exec.files import ranks
from titan.exec.files.inputs import Placed
from titan.exec.files.ranks import keeps_checkpoint
from titan.files.given_files import RECORD
from titan.ids import Digest
from titan.wire.in_threads import undisturbed
from titan.wire.messages import RunAttempt

_UNKNOWN: Final = "?"  # not "", which is the digest of a folder


class Resumed(NamedTuple):
    """The checkpoint folder of a rank."""

    files: list[Placed]
    given: set[str]  # the paths that other ranks have saved
    remark: str
    saves: Saves  # from which the rank's numbers continue
    lacking: Lacking | None = None


class _Apart(Exception):
    """Only the beginning is common to all ranks. The argument is a path that shows it."""


async def resume_aligned(
    order: RunAttempt, saved: Mapping[int, Sequence[Placed]], *, cache: FileCache
) -> ranks.Resumed:
    """Read each rank's record of its saves, and merge the checkpoints as `resume` does."""
    saves = {}
    for rank, files in saved.items():
        for record in (file for file in files if file.target == RECORD):
            async with cache.use(record.blob) as blob:
                saves[rank] = await undisturbed(read, blob, record.entry)
    found = resume(order, saved, saves)
    count_saves = functools.partial(
        RankSaves, attempt=order.attempt - order.rank, resumed=found.saves, lacking=found.lacking
    )
    return ranks.Resumed(found.files, found.given, found.remark, count_saves)


def resume(
    order: RunAttempt, saved: Mapping[int, Sequence[Placed]], saves: Mapping[int, Saves]
) -> Resumed:
    """Merge the checkpoints of all ranks. `saves`: of those that have a record. Raises `CannotStart`.

    A rank gets back what it has saved itself, and any other path from the lowest rank that has it. Where
    ranks differ, each gets the last save that all have completed, which is right both for one shared state
    and for the states of several ranks. If that save is gone, the job starts over.
    """
    merge = _Merge(saved, saves, nodes=order.spec.nodes)
    # Release 0.3.0 writes no record. Its programs expect rank 0's version on every rank.
    is_released = any(files and rank not in saves for rank, files in saved.items())
    try:
        if is_released:
            merge.take_from_lowest_rank()
        else:
            merge.align()
    except _Apart as apart:
        remark = (
            f"started over, because ranks have no save of {apart.args[0]!r} in common; "
            "let one rank save shared state, and put rank and step in the names of other files"
        )
        return Resumed([], set(), remark, {})
    placed, given, last, remark = [], set(), {}, ""
    for path, found in sorted(merge.versions.items()):
        source = order.rank if order.rank in found else min(found)
        one = found[source]
        if one.link and one.link not in merge.versions:  # an incomplete save was undone
            one, remark = one._replace(link=""), f"resumed with a copy instead of the link {path!r}"
        placed.append(one._replace(inode=one.inode and f"{source}/{one.inode}"))
        if source != order.rank:
            given.add(path)
        if (number := merge.number_of(path)) is not None:
            last[path] = [Save(number, found[source].entry.digest)]
    if order.checkpoint is not None and not keeps_checkpoint(order):
        remark = "resumed from the checkpoint of rank 0 alone, until all masters are upgraded"
    own = {shape_of(path) for rank, path in merge.states if rank == order.rank}
    shapes = {shape_of(path) for _, path in merge.states} - own
    lacking = Lacking(shapes, is_everything=not own) if shapes and not is_released else None
    return Resumed(placed, given, remark, last, lacking)


class _Merge:
    """The versions of each path by rank, which its methods bring to one save. They raise `_Apart`."""

    def __init__(
        self, saved: Mapping[int, Sequence[Placed]], saves: Mapping[int, Saves], *, nodes: int
    ) -> None:
        self.versions: dict[str, dict[int, Placed]] = {}
        self.states: list[Held] = []
        for rank, files in sorted(saved.items()):
            for one in files:
                if not one.target.startswith(RECORD):
                    self.versions.setdefault(one.target, {})[rank] = one
                    if not one.entry.is_folder and is_state(one.target):
                        self.states.append((rank, one.target))
        for path, found in self.versions.items():
            if len({one.entry.is_folder for one in found.values()}) > 1:
                raise CannotStart(f"ranks saved {path!r} as a file and as a folder")
        self._stored = {one.entry.digest: one for files in saved.values() for one in files}
        self._saves, self._nodes = saves, nodes
        self._rewound: dict[str, Number] = {}
        self._undone: dict[tuple[int, Number | None], Number] = {}  # what replaces a rank's save

    def number_of(self, path: str) -> Number | None:
        lasts = filter(None, (self._last((rank, path)) for rank in self.versions[path]))
        return self._rewound.get(path) or min(lasts, default=None)

    def take_from_lowest_rank(self) -> None:
        for found in self.versions.values():
            found.update(dict.fromkeys(found, found[min(found)]))

    def align(self) -> None:
        self._check_late_ranks()
        paired: set[Held] = set()
        for series in series_in(self.states):
            paired.update(series.ahead, *series.complete)
            self._align_series(series)
        lone = [one for one in self.states if len(self.versions.get(one[1], ())) == 1]
        self._align_unrelated([one for one in lone if one not in paired and self._last(one)])
        leading = set()  # ranks with files of their own that belong to their last save
        for rank, path in lone:
            earlier = self._undone.get((rank, self._last((rank, path))))
            if earlier and path not in self._rewound:
                self._rewind([(rank, path)], earlier)
            if path not in self._rewound and (rank, path) not in paired:
                leading.add(rank)
        for path, found in self.versions.items():
            if self._differs(path):
                self._align_path(path, is_led=min(found) in leading)

    def _check_late_ranks(self) -> None:
        """Ranks that resumed before their own first save were right only if the state is shared."""
        for rank, record in self._saves.items():
            is_shared: dict[str, bool] = {}
            late = {key.removeprefix(LATE): record[key] for key in record if key.startswith(LATE)}
            for path, saves in late.items():
                others = ((one, path) for one in self.versions.get(path, ()) if one != rank)
                is_same = any(
                    self._digest_at(held, one.number) == one.digest
                    for held in others
                    for one in saves
                )
                is_shared[shape_of(path)] = is_same or is_shared.get(shape_of(path), False)
            for path in late:
                if not is_shared[shape_of(path)]:
                    raise _Apart(path)

    def _align_series(self, series: Series) -> None:
        if not series.complete:
            raise _Apart(series.ahead[0][1])
        if series.names_ranks or self._differs(series.complete[-1][0][1]):
            for rank, path in series.ahead:
                if not self._is_rewritten((rank, path)):  # otherwise its number is no step
                    self.versions.pop(path, None)
        for files in series.complete if series.names_ranks else ():
            has_names = len(series.complete) > 1 or len(files) > len({rank for rank, _ in files})
            if has_names and not any(map(self._is_rewritten, files)):
                continue
            # A file that stays open has no saves, although its rank has a record.
            if files := [one for one in files if self._last(one) or not self._saves[one[0]]]:
                self._rewind(files, self._common(files))

    def _align_unrelated(self, files: list[Held]) -> None:
        """Names do not tell, so compare the file that each rank has saved most often."""
        by_count = sorted(files, key=lambda one: self._last(one) or ())
        tops = list({one[0]: one for one in by_count}.values())
        if not (rewritten := list(filter(self._is_rewritten, tops))):
            return
        try:
            self._rewind(tops, self._common(tops))
        except _Apart:  # far behind the others, a file that is written once is no state
            self._rewind(rewritten, self._common(rewritten))

    def _align_path(self, path: str, *, is_led: bool) -> None:
        found = self.versions[path]
        files = [(rank, path) for rank in found]
        number, newest = self.number_of(path), found[min(found)]
        is_shared = len({self._digest_at(one, number) for one in files}) == 1
        if not is_shared and len(found) < self._nodes:
            raise _Apart(path)
        self._rewind(files, number)
        if is_shared and is_led:
            found.update(dict.fromkeys(found, newest))

    def _rewind(self, files: Sequence[Held], number: Number | None) -> None:
        """Changes nothing if it raises."""
        digests = {one: self._digest_at(one, number) for one in files}
        if number is None or not self._stored.keys() >= set(digests.values()):
            raise _Apart(files[0][1])
        for (rank, path), digest in digests.items():
            if (last := self._last((rank, path))) and last != number:
                now, earlier = self.versions[path][rank], self._stored[digest]
                entry = replace(earlier.entry, path=now.entry.path, mode=now.entry.mode)
                self.versions[path][rank] = now._replace(entry=entry, blob=earlier.blob)
                self._rewound[path] = self._undone[rank, last] = number

    def _digest_at(self, held: Held, number: Number | None) -> Digest:
        """What the rank had at that save; `_UNKNOWN` where nobody can tell."""
        if number is not None and number == self._last(held):
            return self.versions[held[1]][held[0]].entry.digest
        known = (one.digest for one in self._history(held) if one.number == number)
        return Digest(next(known, "") or _UNKNOWN)

    def _differs(self, path: str) -> bool:
        return len({one.entry.digest for one in self.versions[path].values()}) > 1

    def _common(self, files: Sequence[Held]) -> Number | None:
        return min(filter(None, map(self._last, files)), default=None)

    def _history(self, held: Held) -> list[Save]:
        return self._saves.get(held[0], {}).get(held[1], [])

    def _last(self, held: Held) -> Number | None:
        return history[-1].number if (history := self._history(held)) else None

    def _is_rewritten(self, held: Held) -> bool:
        history = self._history(held)
        return len(history) > 1 or any(one.number[1] > 1 for one in history)
