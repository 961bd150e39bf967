"""Digests the rights of a call, so that workers let only calls with equal rights share a process.

A call can leave code in its process, which then has the job token of each later call. Rights follow from
the authors and from the run's name and labels. For a detached call, the digest has the restrictions that
admit its run instead of the name. A restriction that is added later changes the digest of the calls that
it admits, so they leave the processes that other calls have used.
"""

from __future__ import annotations

import functools
import hashlib
from collections import defaultdict
from fnmatch import fnmatchcase
from itertools import chain
from typing import Final

import msgspec

from titan.fsm.rules import authors
from titan.fsm.security import former
from titan.fsm.state.model import Attempt, Run, State
from titan.fsm.state.records import Authors
from titan.limits import RESTRICTED_NAMES_MAX
from titan.spec.namespaces import namespace_of
from titan.spec.scopes import EXEC, KEYS, Scope
from titan.wire.messages import RunAttempt


def authority_of(state: State, run: Run, attempt: Attempt) -> bytes:
    """Return `RunAttempt.authority`."""
    own = attempt.authors or authors.of_run(run)
    # Runs of one name can differ in their labels, and so in their rights.
    name = "" if run.is_detached else run.name, _admitting(state, run, own)
    people = msgspec.msgpack.encode(own)
    whole = people + msgspec.msgpack.encode((name, run.pipeline))
    verified = people if state.trust.issuer else b""  # On an open cluster, names are only claims.
    prefix = hashlib.blake2b(verified, digest_size=RunAttempt.AUTHORS_BYTES).digest()
    return prefix + hashlib.blake2b(whole, digest_size=16).digest()


def _admitting(state: State, run: Run, own: Authors) -> tuple[list[str], list[str]]:
    """Return the patterns of secrets and the permissions that apply to the run.

    Undeclared secrets count, because a call may add a job that declares them. Anybody's `exec` permission
    counts, because it gives access to what earlier calls have left in the process.
    """
    patterns, entering = _RESTRICTIONS.of(state, run)
    scopes = chain(entering, *(each for author in own for each in former.scopes_of(state, author)))
    covering = {
        str(one)
        for one in scopes
        if one.kind != KEYS
        and one.namespace in ("", run.namespace)
        and one.covers(one.kind, run.name, run.labels)
    }
    return patterns, sorted(covering)


class _Restrictions:
    """Remembers which restrictions match a name, until a secret, user or access token changes."""

    def __init__(self) -> None:
        self._rows: list[object] = []
        self._patterns: dict[str, set[str]] = {}  # by namespace
        self._exec_scopes: list[Scope] = []
        self._matching = functools.lru_cache(RESTRICTED_NAMES_MAX)(self._match)

    def of(self, state: State, run: Run) -> tuple[list[str], list[Scope]]:
        users, tokens = state.trust.users.values(), state.trust.access.values()
        # A changed restriction replaces its row, and unchanged rows compare by identity in nanoseconds.
        rows: list[object] = [*state.secrets, *state.secrets.values(), *users, *tokens]
        if rows != self._rows:
            self._patterns = defaultdict(set)
            for key, secret in state.secrets.items():
                if secret.allowed:
                    self._patterns[namespace_of(key)].update(secret.allowed)
            scopes = chain(*(one.may for one in users), *(one.may for one in tokens))
            self._exec_scopes = [one for one in scopes if one.kind == EXEC]
            self._matching.cache_clear()
        self._rows = rows
        return self._matching(run.namespace, run.name)

    def _match(self, namespace: str, name: str) -> tuple[list[str], list[Scope]]:
        patterns = sorted(it for it in self._patterns.get(namespace, ()) if fnmatchcase(name, it))
        return patterns, [one for one in self._exec_scopes if fnmatchcase(name, one.name)]


_RESTRICTIONS: Final = _Restrictions()
