"""The steps of a task in editions 1 and 2: their inferred effects, and the paths of agent adapters."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from titan.api.steps import STEP_ENTRY, RecordStep, StepValue
from titan.compat.steps.attempt import note_output, start_files
from titan.compat.steps.effects import StepEffects
from titan.compat.steps.history import OlderHistory
from titan.compat.steps.versions import NewestVersions
from titan.errors import UserError
from titan.sdk.fingerprint import name_of
from titan.sdk.task.call_order import CallOrder, current_order
from titan.sdk.task.context import Identity
from titan.sdk.task.step_keys import Keyed
from titan.sdk.task.steps import _KEY_CHARS, Doing, Steps, _recorded_label
from titan.spec.version_gates import Since

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster

_TOOL_PATH: Final = re.compile("[/.]")  # the path of a model request is a bare digest


def older_history(order: CallOrder) -> OlderHistory:
    """Return the task's history. Raises `UserError` if the program has changed its edition since."""
    if not isinstance(order.history, OlderHistory):
        raise UserError("the edition has changed during the job", hint="call use_edition first")
    return order.history


class OlderSteps(Steps):
    """The steps of one task."""

    def __init__(self, cluster: Cluster, me: Identity) -> None:
        super().__init__(cluster, me)
        self._on_paths: dict[str, list[str]] = {}  # recorded label → keys
        self._following: dict[str, list[str]] = {}  # a path, up to and with its "/" → keys
        self._versions = NewestVersions()
        self._can_release: bool | None = None

    def name(
        self, name: str, work: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> Doing:
        """Return the step with its key, and with an observer of its effects."""
        if isinstance(work, Keyed) and (work.files or work.undoes):
            raise UserError(
                "a step can declare files and undoes only in edition 3",
                hint="set edition = 3 under [tool.titan], or call titan.sdk.use_edition(3) first",
            )
        doing = super().name(name, work, args, kwargs)
        if doing.place is not None:
            doing.effects = StepEffects(name, doing.key, doing.work, doing.call)
        return doing

    def _is_users(self, work: Callable[..., Any], /) -> bool:
        return not name_of(work).startswith("titan.")

    def _key_by_content(self, same: str, opaque: Sequence[object], *, name: str) -> str:
        """Return "": these editions number all equal steps in order."""
        return ""

    def begin_here(self, _doing: Doing, /) -> bool:
        """Return False: these editions watch files from `recall` on."""
        return False

    def note_output(self, data: bytes) -> None:
        """Record the output with the running step, tool or node."""
        note_output(data)

    def _index(self, key: str, step: StepValue) -> None:
        super()._index(key, step)
        self._on_paths.setdefault(step.work, []).append(key)
        start = "".join(step.work.partition("@")[2].partition("/")[:2])
        self._following.setdefault(start, []).append(key)

    async def _follow_history(self, doing: Doing, order: CallOrder, *, is_known: bool) -> None:
        await order.load(self._cluster)
        history = older_history(order)
        history.note_places()
        holds_secret, spec = (await self.secrets()).found_in, await self._job_spec()
        start_files(history, holds_secret=holds_secret, artifacts=spec.artifacts_out)
        if doing.place is None and not is_known:
            history.note_adapters_step(is_awaited=doing.is_awaited)
        if self._can_release is None:
            self._can_release = await self._cluster.has_version(Since.RELEASED_VERSIONS)
        if self._can_release and isinstance(doing.effects, StepEffects):
            doing.effects.files.use_spare_room(self._versions)
        await super()._follow_history(doing, order, is_known=is_known)

    async def _confirm(self, doing: Doing, step: RecordStep, /) -> None:
        if isinstance(doing.effects, StepEffects) and doing.is_sequential:
            for key, ids in self._versions.confirm(step, doing.effects.files.changes).items():
                await self._versions.release(
                    self._cluster, attempt=self._me.attempt, key=key, ids=ids
                )

    async def _check_path(self, doing: Doing) -> None:
        """Only once it has succeeded: this attempt may still cancel it."""
        if doing.was_cancelled and doing.place is None and doing.order is not None:
            why = f"step '{doing.name}' has finished, and an earlier attempt had cancelled it"
            await older_history(doing.order).note_fork(self._cluster, doing.key, why)

    async def check_replayed(self, paths: Sequence[str]) -> None:
        """Raises `Conflict` if a recorded step on one is unused. "a/" stands for all that begin so."""
        keys = (key for path in paths for key in self._following.get(path, ()))
        if any(it in self._unclaimed[it[:_KEY_CHARS]] for it in keys) and (
            order := current_order()
        ):
            why = (
                "an agent has left out a tool call or request that an earlier attempt had finished"
            )
            await older_history(order).note_fork(self._cluster, paths[0], why)

    def _has_unclaimed(self, doing: Doing, path: str) -> bool:
        keys = self._on_paths.get(_recorded_label(doing, path), [])
        return any(it in self._unclaimed[it[:_KEY_CHARS]] for it in (keys[-1:] if path else keys))

    async def _note_fork(self, doing: Doing, *, inputs: str) -> None:
        if doing.order is not None:
            why = f"step '{doing.name}' has other {inputs} than in an earlier attempt"
            history = older_history(doing.order)
            is_strict = history.is_strict or await self.is_of_strict_edition()
            is_harmless = not (is_strict or self._may_repeat_tools(doing, history))
            await history.note_fork(self._cluster, doing.path, why, is_harmless=is_harmless)

    def _may_repeat_tools(self, doing: Doing, history: OlderHistory) -> bool:
        """Tell whether a finished tool, or a step inside an unfinished one, has not been replayed."""
        if _TOOL_PATH.search(doing.path):
            return True
        return any(
            _TOOL_PATH.search(label.partition("@")[2])
            if label.startswith("titan.")
            else STEP_ENTRY + key not in history.recorded
            for labels in self._unclaimed.values()
            for key, label in labels.items()
        )

    async def recorded_by(self, function: str) -> bytes:
        """The encoded results of the steps whose function has this in its name, for a search."""
        found = [one for one in (await self._all()).values() if function in one.work]
        return b" ".join([one.value or await self._cluster.fetch(one.blob) for one in found])
