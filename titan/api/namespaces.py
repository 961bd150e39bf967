"""Namespaces: what each command of a client is about, and the commands and queries about namespaces.

A command has no namespace itself: the request that carries it has (`Proposal.namespace`). A command with
a field `run` is about that run. Every other one stands in `NAMES`, `OF_ATTEMPTS` or `OF_CLUSTER`,
or it is refused outside the default namespace, and a test goes red. Handlers: `titan/fsm/namespaces`.
"""

from __future__ import annotations

from typing import ClassVar, Final

import msgspec

from titan.api.base import ClientCommand, Query
from titan.spec.version_gates import Since

# The fields that name something in the namespace: handlers get them qualified.
NAMES: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(("kv.put", "kv.delete", "kv.cas", "kv.incr"), ("key", "lock")),
    **dict.fromkeys(("kv.sadd", "kv.srem"), ("key", "lock")),
    **dict.fromkeys(("lock.acquire", "lock.renew", "lock.release"), ("name",)),
    **dict.fromkeys(("artifact.publish", "artifact.delete"), ("key",)),
    **dict.fromkeys(("pipeline.save", "pipeline.delete", "pipeline.submit"), ("name",)),
    **dict.fromkeys(("schedule.delete", "schedule.pause"), ("name",)),
    **dict.fromkeys(("schedule.trigger", "schedule.backfill"), ("name",)),
    **dict.fromkeys(("trigger.pause", "trigger.delete", "trigger.take"), ("name",)),
    **dict.fromkeys(("channel.set", "channel.remove", "channel.test"), ("name",)),
    **dict.fromkeys(("secret.set", "secret.remove"), ("name",)),
    **dict.fromkeys(("trigger.set", "pause.set"), ("pipeline",)),
    "schedule.set": ("name", "pipeline"),
    "budget.set": ("budget",),
    "effects.commit": ("lock",),
    "Wait": ("key", "lock"),
}
# The field that holds parts, each confined as a command is. A part without a tag goes by its type.
PARTS: Final = {"effects.commit": "effects", "attempt.lend": "waits", "attempt.suspend": "waits"}
# About an attempt, and so in the namespace of its run.
OF_ATTEMPTS: Final = (
    *("attempt.output", "attempt.progress", "attempt.step"),
    *("attempt.lend", "attempt.recall", "attempt.suspend"),
    *("budget.spend", "checkpoint.publish", "signal.ack"),
)
# About what all namespaces share. They take rights in the default namespace, wherever they are given.
OF_CLUSTER: Final = (
    *(
        "worker.mode",
        "pool.set",
        "pool.remove",
        "launch.record",
        "logs.keep",
        "retention.set",
        "team.set",
        "team.remove",
    ),
    *("authority.hurry", "authority.record", "backup.plan", "backup.drop"),
    *("security.token", "security.revoke_token", "security.bar", "security.user"),
    *("security.remove_user", "security.access", "security.revoke_access", "security.end_sessions"),
    *("sign_in.set", "sign_in.remove", "sign_in.admit", "namespace.remove"),
)


class RemoveNamespace(ClientCommand, frozen=True, kw_only=True, tag="namespace.remove"):
    """Forget a namespace that holds nothing, and who did what in it."""

    since: ClassVar[int] = Since.NAMESPACES
    name: str


class ListNamespaces(Query, frozen=True, kw_only=True, tag="namespaces"):
    """Those in which the caller may look, the default one first, then by name → list[NamespaceView]."""


class NamespaceView(msgspec.Struct, frozen=True, kw_only=True):
    """A namespace. `holds`: how many runs, pipelines, keys and so on, no zeroes. `role`: the caller's."""

    name: str
    live_runs: int
    holds: dict[str, int]
    role: str = ""
