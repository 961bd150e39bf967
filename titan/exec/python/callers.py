"""Calls whose caller has another minor version of Python than the worker's jobs.

Such a call may hold bytecode, so it runs in the caller's version if uv finds or downloads that. Otherwise
it runs in the usual Python, which refuses pickled code and imports the rest by name (`calls/by_value.py`).
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from titan.calls.python_version import caller_of
from titan.exec.attempt_errors import CannotStart, NotPrepared
from titan.exec.host.job_user import JobUser
from titan.exec.python import installers
from titan.exec.python.builds import JobLog, Recipe
from titan.exec.python.provisioning import Target
from titan.exec.python.virtualenvs import Virtualenvs
from titan.ids import Digest
from titan.limits import MISSING_PYTHONS_MAX
from titan.project.environment import Declaration
from titan.spec.call_marks import BY_VALUE, CALLER_VARIABLE
from titan.wire.messages import RunAttempt

log = logging.getLogger(__name__)

_NO_LOG: Final = JobLog(Path(os.devnull))  # The call may succeed even if the search fails.
_SUPPORTED: Final = re.compile(r"cpython (3\.(?:1[1-9]|[2-9][0-9]))")
_LOOK_AGAIN_S: Final = 60.0


class CallerPythons:
    """Decides which calls want their caller's Python, and finds out whether this worker can have it."""

    def __init__(self, store: Virtualenvs, *, own_version: str) -> None:
        self._store = store
        self._own = "cpython " + ".".join(own_version.split(".")[:2])
        self._missing: dict[str, float] = {}  # by the recipe's digest, when to look again
        self._retries: dict[str, asyncio.Task[bool]] = {}

    def marked(self, order: RunAttempt, paths: Mapping[Digest, str]) -> RunAttempt:
        """Return the order with the caller's version as a variable, which also keeps processes apart."""
        spec, call = order.spec, order.spec.call
        if call is None or call.module != BY_VALUE or spec.python or spec.image:
            return order
        caller = caller_of(call.name, blobs=[paths[blob.digest] for blob in call.blobs[:1]])
        if caller == self._own or not (found := _SUPPORTED.fullmatch(caller)):
            return order
        return replace(order, spec=replace(spec, env={**spec.env, CALLER_VARIABLE: found[1]}))

    async def can_build(self, recipe: Recipe, target: Target) -> bool:
        """Return whether an environment of only that Python can be built, and can run calls.

        After a failure, no call waits for a further try: without a network, each takes up to a minute.
        """
        digest = recipe.digest
        if digest not in self._missing:
            target.report(f"looking for {recipe.source}")
            return await self._look(recipe, user=target.user)
        if self._missing[digest] <= time.monotonic() and digest not in self._retries:
            retry = asyncio.create_task(self._look(recipe, user=target.user), name="find a Python")
            self._retries[digest] = retry
            retry.add_done_callback(lambda _: self._retries.pop(digest))
        return False

    async def close(self) -> None:
        """Stop the searches that no call waits for."""
        for retry in (retries := list(self._retries.values())):
            retry.cancel()
        await asyncio.gather(*retries, return_exceptions=True)

    async def _look(self, recipe: Recipe, *, user: JobUser | None) -> bool:
        try:
            built = await self._store.acquire(recipe, log=_NO_LOG, user=user)
        except (CannotStart, NotPrepared, OSError) as error:
            problem = str(error)
        else:
            problem = "msgspec cannot be installed" if built.contents.lacks_msgspec else ""
            if problem:
                self._store.discard(built)
            self._store.release(built)
        self._missing.pop(recipe.digest, None)
        if problem:
            log.info("calls cannot run in their caller's %s: %s", recipe.source, problem)
            self._missing[recipe.digest] = time.monotonic() + _LOOK_AGAIN_S
            if len(self._missing) > MISSING_PYTHONS_MAX:
                del self._missing[next(iter(self._missing))]
        return not problem


def chooses_python(declaration: Declaration | None) -> bool:
    """Return whether a project names its Python, which then takes precedence over the caller's."""
    if declaration is None or declaration.kind == "script":
        return False
    return declaration.kind == "conda" or bool(installers.pinned_python(declaration, say=str))
