"""Which jobs may take a fast path or run on an old worker, and which fields are inputs.

All of it is derived from the rules on the fields of `JobSpec` and `Call` (`field_rules.py`). A field
without a rule fails the import, and one that names no fast path keeps its jobs off all of them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import compress
from operator import attrgetter, ne
from typing import Any, Final, cast

import msgspec

from titan.config import has_fast_paths
from titan.spec.field_rules import Condition, Fast, FieldRule, IsInput
from titan.spec.model import Call, JobSpec
from titan.spec.version_gates import Since
from titan.spec.versions import Field, fields_of

NEW_WORKER: Final = 7  # from this version, the state records what each worker reads
LATEST_WORKER: Final = 13  # a worker that reads less (`Register.reads`) is old

_Verdict = Callable[[Field, FieldRule], bool | Condition]
_decode_spec: Final = msgspec.msgpack.Decoder(JobSpec).decode


def rules_of(kind: type[msgspec.Struct]) -> Iterable[tuple[Field, FieldRule]]:
    """Every field with its rule. Raises `TypeError` unless each has exactly one."""
    for field in fields_of(kind):
        rules = [one for one in field.metadata if isinstance(one, FieldRule)]
        if len(rules) != 1:
            raise TypeError(f"{kind.__name__}.{field.name} needs one rule: see field_rules.py")
        yield field, rules[0]


class _Restricted:
    """The fields of a struct that are not always tolerated.

    Most jobs set none of them, which one comparison of `values` with `defaults` shows.
    """

    def __init__(self, kind: type[msgspec.Struct], verdict: _Verdict) -> None:
        self.fields = {
            field.name: (field.default, condition)
            for field, rule in rules_of(kind)
            if (condition := verdict(field, rule)) is not True
        }
        self.values = attrgetter("__class__", *self.fields)  # it needs at least one name
        defaults = [default for default, _ in self.fields.values()]
        self.defaults = (kind, *defaults) if defaults else kind
        self._conditions = (False, *(condition for _, condition in self.fields.values()))

    def allow(self, values: Any, *, job: JobSpec) -> bool:
        """For `values` that differ from the defaults."""
        for condition in compress(self._conditions, map(ne, values, cast("Any", self.defaults))):
            if not (condition and condition(job)):
                return False
        return True


class Check:
    """Whether a job sets only fields that are tolerated. It runs several times for every job."""

    def __init__(self, verdict: _Verdict, *, is_on: bool = True) -> None:
        self.is_on = is_on
        self._job, self._call = _Restricted(JobSpec, verdict), _Restricted(Call, verdict)
        call = _partial(dict.fromkeys(self._call.fields, Any))
        job = _partial({"call": call} | dict.fromkeys(self._job.fields, Any))
        self._decode = msgspec.msgpack.Decoder(job).decode
        self._plain = (job(), job(call=call()))

    def allows(self, spec: JobSpec) -> bool:
        """Whether every field that the job and its call set is tolerated."""
        job, call = self._job, self._call
        return (
            self.is_on
            and ((values := job.values(spec)) == job.defaults or job.allow(values, job=spec))
            and (
                spec.call is None
                or (values := call.values(spec.call)) == call.defaults
                or call.allow(values, job=spec)
            )
        )

    def allows_encoded(self, spec: bytes) -> bool:
        """`allows` for `Job.spec`, which is decoded in full only if it has a restricted field."""
        return self.is_on if self._decode(spec) in self._plain else self.allows(_decode_spec(spec))


def _partial(types: dict[str, Any]) -> type[msgspec.Struct]:
    """A struct that decodes these fields and skips all others."""
    fields = [(name, kind, msgspec.UNSET) for name, kind in types.items()]
    return msgspec.defstruct("Partial", fields, gc=False)


def _fast_path(path: Fast) -> Check:
    def verdict(_: Field, rule: FieldRule) -> bool | Condition:
        conditions = (one for paths, one in rule.also.items() if path in paths)
        return path in rule.tolerated_by or next(conditions, False)

    return Check(verdict, is_on=has_fast_paths())


LOOKAHEAD: Final = _fast_path(Fast.LOOKAHEAD)
PREFILL: Final = _fast_path(Fast.PREFILL)
LOCAL_RESULT: Final = _fast_path(Fast.LOCAL_RESULT)
SHARED_PROCESS: Final = _fast_path(Fast.SHARED_PROCESS)
STANDBY: Final = _fast_path(Fast.STANDBY)
WARM_PYTHON: Final = _fast_path(Fast.WARM_PYTHON)
CARRIED_RESULT: Final = _fast_path(Fast.CARRIED_RESULT)

# Apply depends on these four, so changing the rule of a released field needs a version gate.
OLD_WORKER: Final = Check(  # before version 7
    lambda field, rule: field.since < NEW_WORKER if rule.old_workers is None else rule.old_workers
)
WORKER_7: Final = Check(lambda field, rule: field.since <= NEW_WORKER or rule.old_workers or False)
WORKER_11: Final = Check(
    lambda field, rule: field.since < Since.KEYED_OBJECTS or rule.old_workers or False
)
INPUTS: Final = tuple([field for field, rule in rules_of(JobSpec) if isinstance(rule, IsInput)])

assert all(isinstance(rule, IsInput) for _, rule in rules_of(Call)), "a call is digested as a whole"
