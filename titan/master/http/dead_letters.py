"""The dead-letter queue over HTTP."""

from __future__ import annotations

from collections.abc import Awaitable
from itertools import count
from typing import Annotated, Any, Final, cast

import msgspec

from titan.api.mutations import CountDead, ListDead, MutateRun
from titan.api.nouns.dlq import Dlq
from titan.api.nouns.reruns import RerunOptions, has_options
from titan.api.repairs import RepairRun
from titan.api.rules import Can
from titan.ids import JobId, RunId
from titan.limits import LIST_PAGE_MAX, REPAIR_PAGE_RUNS, REPAIR_WRITES_AT_ONCE
from titan.master.http.api import Api, Done
from titan.master.http.caller import HttpCaller
from titan.master.http.endpoint import Call, Endpoint


class DeadCountQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Dead letter filters."""

    run: str = ""
    name: str = ""
    since_ms: int = 0
    reason: str = ""
    text: str = ""
    consistent: bool = False


class Counted(msgspec.Struct, frozen=True):
    """The number of matches."""

    count: int


class Letter(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A reference to a dead letter."""

    run: RunId
    job: JobId


class Which(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The dead letters to replay, by default all. `letters` selects specific ones. `dry_run` only
    lists those that match the filters in `batches`; sending each as `letters` replays them once.
    The other options are those of a repair.
    """

    run: str = ""
    name: str = ""
    since_ms: int = 0
    reason: str = ""
    text: str = ""
    letters: Annotated[tuple[Letter, ...], msgspec.Meta(max_length=LIST_PAGE_MAX)] = ()
    dry_run: bool = False
    code: str | None = None
    latest: bool = False
    keep_completed: bool = False
    keep_steps: bool = False
    start_over: bool = False
    old_code: bool = False


class Replayed(msgspec.Struct, frozen=True, omit_defaults=True):
    """The number of jobs replayed, and why each run was `left_out`. With `more`, further letters match.

    The dry run of a replay with options says in `effects` what they do.
    """

    replayed: int
    more: bool
    left_out: list[str] = []
    batches: list[list[Letter]] = []
    effects: list[str] = []


async def count_dead(api: Api, call: Call) -> Counted:
    """With the same filters."""
    query: DeadCountQuery = call.query
    return Counted(
        await api.history.answer(
            CountDead(
                run=query.run,
                name=query.name,
                since_ms=query.since_ms,
                reason=query.reason,
                text=query.text,
            )
        )
    )


async def replay(api: Api, call: Call) -> Replayed:
    """Each run's letters go together; what has run again meanwhile is left alone."""
    which: Which = call.body
    await api.catch_up()  # what has been replayed before, at any master, is no dead letter
    most = REPAIR_PAGE_RUNS if which.dry_run else LIST_PAGE_MAX
    letters, left_out = (
        (list(which.letters), []) if which.letters else await _matching(api, which, most)
    )
    more = not which.letters and len(letters) == most
    caller, wanted = HttpCaller(api, changes=True), [(it.run, it.job) for it in letters]
    options = cast(
        "RerunOptions", {name: getattr(which, name) for name in RerunOptions.__annotations__}
    )
    if which.dry_run:
        effects: list[str] = []
        replayed = len(wanted)
        if has_options(options):
            planning = Dlq[Any](caller)._announcing(effects.append, dry_run=True)
            replayed, refusals = await planning._replay(wanted, options, reason="")
            left_out += refusals
        return Replayed(replayed, more, left_out, _batches(letters), effects)
    key, parts = call.idempotency_key, count(1)

    def write(command: object) -> Awaitable[Done]:
        assert isinstance(command, MutateRun | RepairRun)
        if which.letters:
            return api.write(command, key=key, part=next(parts))
        return api.write(command, key=key and f"{key}/{command.run}")

    replayed, refusals = await Dlq[Any](caller, writer=write)._replay(wanted, options, reason="")
    return Replayed(replayed, more, [*left_out, *refusals])


async def _matching(api: Api, which: Which, most: int) -> tuple[list[Letter], list[str]]:
    """Return the newest letters, and why other runs are left out."""
    found: list[Letter] = []
    reasons: dict[RunId, str] = {}
    after: str | None = ""
    while after is not None and len(found) < most:
        items, after = await api.page_of_history(
            ListDead(
                limit=LIST_PAGE_MAX,
                after=after,
                run=which.run,
                name=which.name,
                since_ms=which.since_ms,
                reason=which.reason,
                text=which.text,
            )
        )
        found += [Letter(one.run, one.job) for one in items if not one.left_out]
        reasons |= {one.run: f"run {one.run}: {one.left_out}" for one in items if one.left_out}
    return found[:most], list(reasons.values())


def _batches(letters: list[Letter]) -> list[list[Letter]]:
    """The oldest first, and small enough for a request that writes one run after the other."""
    size = REPAIR_WRITES_AT_ONCE
    return [letters[start : start + size] for start in range(0, len(letters), size)][::-1]


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/dead/count", Can.VIEW, count_dead, "Count dead letters", Counted,
             DeadCountQuery),
    Endpoint("POST", "/api/v1/dead/replay", Can.CHANGE_RUNS, replay, "Replay dead letters",
             Replayed, body=Which),
)  # fmt: skip
