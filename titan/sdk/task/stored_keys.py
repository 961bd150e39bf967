"""Finds the records of steps that were stored up to release 0.7.0, whose keys had another form.

Such a key is `CALL-NUMBER` or `CALL.INPUTS-NUMBER`. `CALL` is a digest of what identifies a step today,
with its arguments in their order. `INPUTS` covered its receiver, closure and bytecode, and cannot be
computed any more. Steps that differ only in that part are found by their order, if it is certain.
"""

from __future__ import annotations

import re
import threading
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from titan.api.calls import EarlierCalls
from titan.api.steps import DEADLINE_OF, STEP_ENTRY, WAIT_FOR, WAIT_WORK, StepView
from titan.calls.data_classes import fields_of
from titan.calls.values import encode_argument
from titan.sdk.fingerprint import Walk, digest, name_of
from titan.sdk.task.scripts import name_and_tag
from titan.sdk.user_code.projects import is_users_module
from titan.spec.call_values import CannotTravel

KEYED: Final = "step key"  # the keyword under which a step's explicit key counts
_KEY: Final = re.compile(r"[0-9a-f]{24}(?:\.[0-9a-f]{24})?-\d+")
_CALL_CHARS: Final = 24
_BY_CONTENT: Final = "i "  # before a key without its number: such steps have run concurrently


class AgentInputs(NamedTuple):
    """The key of an adapter's step that begins an agent run or a graph call."""

    values: tuple[Any, ...]


class StoredKeys:
    """Those of one job. Thread-safe."""

    def __init__(self, earlier: EarlierCalls, steps: Sequence[StepView]) -> None:
        self._earlier, self._lock = earlier, threading.Lock()
        self._work = {
            step.key: step.work.partition("@")[0] for step in steps if _KEY.fullmatch(step.key)
        }
        finished = {step.key for step in steps}
        self._unreached = {step.key for step in steps if step.above in finished}
        self._last_wait = next((step.key for step in reversed(steps) if _is_own_wait(step)), "")
        self._counts = Counter[str]()
        self._by_call: dict[str, list[str]] = {}
        in_order = [entry for entry in earlier.history if entry.startswith(STEP_ENTRY)]
        mentions = " ".join((*in_order, *self._work, *earlier.replayed_steps, *earlier.history))
        for key in dict.fromkeys(_KEY.findall(mentions)):
            self._by_call.setdefault(key[:_CALL_CHARS], []).append(key)

    def is_ambiguous(self) -> bool:
        """Tell whether a replay could give a step another's record. It skips those in finished steps."""
        return any(
            self._has_variants(keys) and not self._are_in_order(keys)
            for keys in self._by_call.values()
            if self._unreached.isdisjoint(keys)
        )

    def has_unreached_wait(self) -> bool:
        """Tell whether the replay has yet to get to the last stored sleep or wait for a signal."""
        return self._last_wait in self._work and not self._earlier.has_checkpoint

    def _has_variants(self, keys: list[str]) -> bool:
        same = {key.partition("-")[0] for key in keys}
        return len(same) > 1 or _BY_CONTENT + same.pop() in self._earlier.history

    def _are_in_order(self, keys: list[str]) -> bool:
        """Tell whether the steps ran in the main line of one program, which starts from its top."""
        entries = [self._earlier.history.get(STEP_ENTRY + key, b"?") for key in keys]
        tags = {name_and_tag(entry)[1] for entry in entries if entry}
        is_main = all(entry[:1] in b"m" for entry in entries)
        return is_main and len(tags) <= 1 and not self._earlier.has_checkpoint

    def find(
        self,
        call: tuple[str, Sequence[Any], Mapping[str, Any]],
        *,
        above: str,
        part: str,
        work: str,
    ) -> str | None:
        """Return the stored key of the next such step, or "" for a new one. None if that is unsure."""
        name, args, kwargs = call
        inputs = kwargs.get(KEYED)
        if isinstance(inputs, AgentInputs):
            if (key := _agent_key(inputs.values)) is None:
                return self._next_of(work, is_nested=bool(above))
            kwargs = {KEYED: key}
        named = [key.encode() + b"=" + _data(kwargs[key]) for key in sorted(kwargs)]
        texts = [text.encode(errors="surrogatepass") for text in (name, part)]
        parts = above.encode(), texts[0], *map(_data, args), *named, *filter(None, texts[1:])
        return self._next(digest(*parts).hex()[:_CALL_CHARS])

    def _next(self, call: str) -> str | None:
        with self._lock:
            self._counts[call] += 1
            number, keys = self._counts[call], self._by_call.get(call, [])
            if not keys:
                return ""
            if self._has_variants(keys):
                found = keys[number - 1] if number <= len(keys) else ""
            elif (found := f"{keys[0].partition('-')[0]}-{number}") not in keys:
                # Of several concurrent steps with other closures, the first may have taken the record.
                return None if "." in keys[0] and not self._are_in_order(keys) else ""
            self._work.pop(found, None)
            return found

    def _next_of(self, work: str, *, is_nested: bool) -> str | None:
        """Find an agent run whose inputs are no plain data by its order among those of its kind."""
        with self._lock:
            history = self._earlier.history
            keys = [
                key
                for key, recorded_by in self._work.items()
                if recorded_by == work and (STEP_ENTRY + key not in history) == is_nested
            ]
            if keys[1:] and not self._are_in_order(keys):
                return None
            return keys[0] if keys and self._work.pop(keys[0]) else ""


def _is_own_wait(step: StepView) -> bool:
    """A replay need not repeat other waits, such as those for calls that have ended since."""
    name = step.name.removeprefix(DEADLINE_OF)
    is_own = name == "sleep" or name.startswith(f"{WAIT_FOR}signal ")
    return is_own and step.work == WAIT_WORK and not step.above


def _agent_key(inputs: Sequence[Any]) -> str | None:
    """Return what the adapters computed from plain data, or None for other inputs."""
    try:
        encoded = [bytes(encode_argument(value, "")) for value in inputs]
    except CannotTravel:
        return None
    classes = filter(None, (list(_own_classes(value)) for value in inputs))
    parts = [digest(b"builtins.list", bytes(encode_argument(names, ""))) for names in classes]
    return digest(digest(*parts) if parts else b"", *encoded).hex()


def _own_classes(value: Any) -> Iterator[str]:
    if is_users_module(type(value).__module__):
        yield name_of(type(value))
    for item in _items_of(value) or ():
        yield from _own_classes(item)


def _items_of(value: Any) -> Iterable[Any] | None:
    if isinstance(value, list | tuple | dict):
        return value.values() if isinstance(value, dict) else value
    fields = fields_of(type(value))
    return None if fields is None else [getattr(value, name) for name, _ in fields]


def _data(value: Any) -> bytes:
    return _StoredWalk().data(value)


class _StoredWalk(Walk):
    def data(self, value: Any) -> bytes:
        try:
            return bytes(encode_argument(value, ""))
        except CannotTravel:
            kind: Any = type(value)
        if isinstance(value, dict | set | frozenset):
            items: Iterable[Any] | None = value.items() if isinstance(value, dict) else value
        else:
            items = _items_of(value)
        if items is not None:
            return self._below(value, map(self.data, items))
        if kind.__eq__ is object.__eq__ or callable(value):
            return name_of(value).encode()
        return self.content(value)


def result_of_changes(value: object, _changes: object) -> object:
    """Return a stored result, beside which a step has noted the inputs that it had changed."""
    return value
