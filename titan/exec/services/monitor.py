"""The services that run here: who asks for their health, and how a probe by command is run.

Owns them between the order to start their process and the end of their attempt.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from titan.errors import TitanError
from titan.exec.core_events import Event, UnhealthyTooLong
from titan.exec.isolation.launcher import IsolationLauncher
from titan.exec.services.prober import Prober
from titan.exec.services.probes import ProbeFailed
from titan.exec.warden.helpers import HelperFailed, HelperPrograms
from titan.exec.workspaces.workspace import Workspace
from titan.ids import AttemptId
from titan.spec.model import JobSpec
from titan.spec.service import HealthSpec
from titan.wire.messages import RunAttempt, ServiceHealth

_PROBE_MARGIN_S: Final = 1.0

EnvOf = Callable[[RunAttempt, Workspace], dict[bytes, bytes]]


class ServiceMonitor:
    """See the module; implements what the prober asks of its owner."""

    def __init__(
        self,
        *,
        tools: HelperPrograms,
        isolation: IsolationLauncher,
        host: str,
        env_of: EnvOf,
        feed: Callable[[Event], None],
        on_health: Callable[[ServiceHealth], None],
        on_broken: Callable[[BaseException], None],
    ) -> None:
        self._tools = tools
        self._isolation = isolation
        self._env_of = env_of
        self._feed = feed
        self.on_health = on_health
        self.on_broken = on_broken
        self._prober = Prober(self, host=host)
        self._held: dict[AttemptId, tuple[RunAttempt, Workspace]] = {}

    @property
    def health(self) -> tuple[ServiceHealth, ...]:
        """What has been told of the services that run."""
        return tuple(self._prober.told)

    def expect(self, order: RunAttempt, workspace: Workspace) -> None:
        """Its process has been ordered."""
        self._held[order.attempt] = (order, workspace)

    def began(self, attempt: AttemptId, *, health: ServiceHealth | None = None) -> None:
        """A process runs, which may be a service's."""
        if attempt in self._held:
            self._prober.began(self._held[attempt][0], health=health)

    def ended(self, attempt: AttemptId) -> None:
        """An attempt is over, which may have been a service."""
        if self._held.pop(attempt, None) is not None:
            self._prober.ended(attempt)

    async def close(self) -> None:
        """Ask nobody any more."""
        await self._prober.close()

    async def run_probe(self, attempt: AttemptId, health: HealthSpec) -> int:
        """Run a probe's command beside the service, as the service is run; its exit code.

        It is killed when the caller stops waiting. Its output goes nowhere.
        """
        order, workspace = self._held[attempt]
        spec = JobSpec(id=order.spec.id, argv=health.argv, shell=health.shell)
        try:
            launch = self._isolation.probe(
                order, workspace, probe=spec, env=self._env_of(order, workspace)
            )
        except (TitanError, OSError) as error:
            raise ProbeFailed(f"the health command cannot run: {error}") from None
        timeout_s = health.timeout_ms / 1000 + _PROBE_MARGIN_S  # the asker gives up before
        try:
            return await self._tools.run(
                launch.argv,
                env=launch.env,
                log=Path(os.devnull),
                timeout_s=timeout_s,
                cwd=workspace.cwd,
                how=launch.how,
            )
        except HelperFailed as error:
            raise ProbeFailed(str(error)) from None

    def on_hopeless(self, attempt: AttemptId) -> None:
        """A service has been unhealthy for too long."""
        self._feed(UnhealthyTooLong(attempt=attempt))
