"""Worker policies: which namespaces a worker serves, and whether it requires isolation."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import ClassVar, NamedTuple

import msgspec

from titan.errors import AccessDenied, UserError
from titan.limits import NAMESPACES_MAX
from titan.spec.namespaces import checked_namespace, why_not_namespace


class JobTraits(NamedTuple):
    """The properties of a job that a worker's policy and version must allow."""

    namespace: str
    is_isolated: bool
    worker_version: int = 0  # that a worker must read at least
    time_ms: int = 0  # that a worker must have left; only the scheduler sets it
    is_of_admins: bool = False  # all its authors are admins now


class WorkerPolicy(msgspec.Struct, frozen=True, kw_only=True):
    """The jobs that a worker accepts. Empty `namespaces` means all."""

    since: ClassVar[int] = 7
    namespaces: tuple[str, ...] = ()
    requires_isolation: bool = False

    def __str__(self) -> str:
        jobs = "isolated jobs" if self.requires_isolation else "jobs"
        return f"{jobs} of {', '.join(self.namespaces)}" if self.namespaces else jobs

    @property
    def is_valid(self) -> bool:
        """Whether the state machine may store it."""
        names = self.namespaces
        return len(names) <= NAMESPACES_MAX and not any(map(why_not_namespace, names))

    def serves(self, namespace: str) -> bool:
        """Whether jobs of the namespace may run on the worker."""
        return not self.namespaces or namespace in self.namespaces

    def refuses(self, job: JobTraits | None) -> str:
        """Return "namespace", "isolation", or "" to accept. A job of unknown traits is refused."""
        if job is None or not self.serves(job.namespace):
            return "namespace"
        return "isolation" if self.requires_isolation and not job.is_isolated else ""

    def narrowed(self, asked: WorkerPolicy | None) -> WorkerPolicy:
        """Combine a certificate's policy with the worker's options. Raises `AccessDenied`."""
        if asked is None:
            return self
        if outside := [name for name in asked.namespaces if not self.serves(name)]:
            raise AccessDenied(
                f"this worker's join token allows only {self}, not of {', '.join(outside)}",
                hint="change --namespace, or join with another token and an empty data directory",
            )
        return WorkerPolicy(
            namespaces=asked.namespaces or self.namespaces,
            requires_isolation=self.requires_isolation or asked.requires_isolation,
        )


def worker_policy(namespaces: Iterable[str], *, requires_isolation: bool) -> WorkerPolicy | None:
    """Build a policy from options; None if they restrict nothing. Raises `UserError`."""
    if isinstance(namespaces, Mapping) and any(namespaces.values()):
        raise UserError("a worker has no role in a namespace", hint="give only the names")
    texts = [namespaces] if isinstance(namespaces, str) else namespaces
    names = sorted({checked_namespace(one.strip()) for text in texts for one in text.split(",")})
    if len(names) > NAMESPACES_MAX:
        raise UserError(f"a worker can be limited to at most {NAMESPACES_MAX} namespaces")
    if not names and not requires_isolation:
        return None
    return WorkerPolicy(namespaces=tuple(names), requires_isolation=requires_isolation)
