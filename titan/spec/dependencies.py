"""How a run declares that it takes the result of a job in another run.

An edge cannot leave its run, so a *dependency* stands for the other job, which is its *source*. It is
declared as a call of a reserved function. Up to cluster version 10, a worker runs that function. From
version 11 on, the state machine resolves the declaration itself (`titan/fsm/jobs/dependencies.py`).
"""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

from titan.ids import JobId, RunId
from titan.spec.model import JobSpec

MODULE: Final = "titan.sdk.open_runs.edges"
FUNCTION: Final = "copy_result"


class Source(NamedTuple):
    """The job that a dependency stands for."""

    run: RunId
    job: JobId

    def __str__(self) -> str:
        return f"{self.run}/{self.job}"


_decode_arguments: Final = msgspec.msgpack.Decoder(tuple[Source, dict[str, None]]).decode


def is_dependency(spec: JobSpec) -> bool:
    call = spec.call
    return call is not None and call.name == FUNCTION and call.module == MODULE


def source_of(spec: JobSpec) -> Source:
    """Return the source of a dependency. Its names are empty if the declaration is invalid."""
    try:
        return _decode_arguments(spec.call.args if spec.call else b"")[0]
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return Source(RunId(""), JobId(""))
