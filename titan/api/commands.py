"""Commands, the orders to the state machine, and the envelope they travel in.

A tag is on disk for ever: it is never renamed and never reused. A new command has `since`, a new field of
an old one a default and `Since3[…]`: `titan/fsm/DESIGN.md` says how. A `ClientCommand` may be given by
anyone with the client role; the rest is proposed by the leader alone.
"""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, Final, Union

import msgspec

from titan.api import (
    authorities,
    backups,
    blockers,
    budgets,
    cache,
    calls,
    channels,
    cluster,
    coordination,
    dependencies,
    effects,
    exec,  # noqa: A004
    files,
    gates,
    history,
    jobs,
    keyed_objects,
    mutations,
    namespaces,
    notes,
    objects,
    pauses,
    pipeline_changes,
    pipelines,
    repairs,
    retention,
    runs,
    schedules,
    secrets,
    security,
    services,
    sign_in,
    steps,
    storage,
    tables,
    teams,
    transient,
    triggers,
    volumes,
    waits,
    workers,
)
from titan.api.base import ClientCommand, Command
from titan.errors import Unavailable
from titan.ids import AttemptId
from titan.spec.versions import VERSION as VERSION  # noqa: PLC0414
from titan.spec.versions import Since2, Since3, Since4, Since5, Since6, newest_part
from titan.wire.floor import FLOOR
from titan.wire.tagged import kinds_in

ENTRY_FORMAT: Final = 1

KINDS: Final = kinds_in(
    (
        authorities,
        backups,
        blockers,
        budgets,
        cache,
        calls,
        channels,
        cluster,
        coordination,
        dependencies,
        effects,
        exec,
        files,
        gates,
        history,
        jobs,
        mutations,
        repairs,
        namespaces,
        notes,
        objects,
        pauses,
        pipeline_changes,
        pipelines,
        retention,
        runs,
        schedules,
        secrets,
        security,
        services,
        sign_in,
        steps,
        storage,
        tables,
        teams,
        transient,
        triggers,
        volumes,
        keyed_objects,
        waits,
        workers,
    ),
    Command,
)
assert all(kind.rules for kind in KINDS)  # a command without `rules` fails here, at import
CLIENT_KINDS: Final = tuple(kind for kind in KINDS if issubclass(kind, ClientCommand))

if TYPE_CHECKING:
    AnyCommand = Command
else:
    AnyCommand = Union[KINDS]  # noqa: UP007  made from the classes


class Proposal(msgspec.Struct, frozen=True, array_like=True):
    """One command with what makes it idempotent and fenced."""

    command: AnyCommand
    client: str = ""  # "" for the leader's own: not deduplicated
    request: int = 0  # 1, 2, 3, … within the client
    floor: int = 0  # every request below it has been answered and will not be repeated
    attempt: AttemptId = AttemptId(0)  # when it comes from inside a task: refused unless it is live
    who: Since2[str] = ""  # who orders it, as declared: noted in the audit (`cluster.py`)
    token: Since4[str] = (
        ""  # the id of the access token it was ordered with, which may narrow what runs may
    )
    trace: Since5[str] = ""  # the `traceparent` that a run which it starts continues
    namespace: Since6[str] = ""  # where it takes effect; "": that of the attempt, else the default


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """What one index of the log holds: commands gathered by one leader at one moment."""

    format: int
    epoch: int
    now_ms: int  # the leader's wall clock; the state machine never goes backwards
    proposals: tuple[Proposal, ...]
    wall_ms: Since3[int] = 0  # the time of day, when `now_ms` is another: a clock was wrong once


_encoder = msgspec.msgpack.Encoder()


# Made when they are first needed: it takes longer than all that `titan status` does, which only writes.
@functools.cache
def _entry_decoder() -> msgspec.msgpack.Decoder[Entry]:
    return msgspec.msgpack.Decoder(Entry)


@functools.cache
def _client_decoder() -> msgspec.msgpack.Decoder[Any]:
    return msgspec.msgpack.Decoder(Union[CLIENT_KINDS])  # noqa: UP007


def prepare_client_decoder() -> None:
    """Build it now. Otherwise a new leader spends milliseconds on that before its first write."""
    _client_decoder()


def refuse_unreadable(command: Command, *, version: int) -> None:
    """Raise `Unavailable` for what a master could not read that is as old as the version of the cluster."""
    if version >= VERSION:
        return
    need = newest_part(command)
    version = max(version, FLOOR.version)  # a follower may still be replaying older entries
    if need.version > version:
        part = "this request" if need.part == type(command).__name__ else need.part
        raise Unavailable(
            f"{part} needs version {need.version} on every master; the cluster is at {version}",
            hint="upgrade the older masters; the cluster version then rises automatically",
        )


def encode_entry(entry: Entry) -> bytes:
    """The bytes that enter the log."""
    return _encoder.encode(entry)


def decode_entry(payload: bytes) -> Entry:
    """The entry in `payload`; raises `msgspec.DecodeError` for anything this version does not know."""
    return _entry_decoder().decode(payload)


def encode_command(command: Command) -> bytes:
    """One command alone, as clients send it."""
    return _encoder.encode(command)


def decode_client_command(payload: bytes) -> ClientCommand:
    """A client's command; raises `msgspec.DecodeError` (or its ValidationError) for any other bytes."""
    try:
        command: ClientCommand = _client_decoder().decode(payload)
    except (
        UnicodeDecodeError,
        RecursionError,
    ) as error:  # msgspec lets these two through as they are
        raise msgspec.DecodeError(str(error)) from error
    return command
