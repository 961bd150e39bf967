"""The services that run here: who asks for their health, and how a probe by command is run.

Owns them between the start of their process and the end of their attempt.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from titan.errors import TitanError
from titan.exec.core_events import Event, UnhealthyTooLong
from titan.exec.isolation.context import JobVariables, ProcessContext
from titan.exec.isolation.launcher import IsolationLauncher
from titan.exec.services.prober import Prober
from titan.exec.services.probes import ProbeFailed
from titan.exec.warden.helpers import HelperFailed, HelperPrograms
from titan.ids import AttemptId
from titan.spec.model import JobSpec
from titan.spec.service import HealthSpec
from titan.wire.messages import ServiceHealth

_PROBE_MARGIN_S: Final = 1.0


class ServiceMonitor:
    """The prober's `Owner`."""

    def __init__(
        self,
        *,
        tools: HelperPrograms,
        isolation: IsolationLauncher,
        host: str,
        variables: JobVariables,
        feed: Callable[[Event], None],
        on_health: Callable[[ServiceHealth], object],
        on_broken: Callable[[BaseException], None],
    ) -> None:
        self._tools = tools
        self._isolation = isolation
        self._variables = variables
        self._feed = feed
        self.on_health = on_health
        self.on_broken = on_broken
        self._prober = Prober(self, host=host)
        self._running: dict[AttemptId, ProcessContext] = {}

    @property
    def health(self) -> tuple[ServiceHealth, ...]:
        """What has been told of the services that run."""
        return tuple(self._prober.told)

    def began(self, context: ProcessContext, *, health: ServiceHealth | None = None) -> None:
        """A service's process runs. `health`: as the previous worker process last reported it."""
        self._running[context.key] = context
        self._prober.began(context.order, health=health)

    def ended(self, attempt: AttemptId) -> None:
        """A service's attempt is over."""
        self._running.pop(attempt, None)
        self._prober.ended(attempt)

    async def close(self) -> None:
        """Ask nobody any more."""
        await self._prober.close()

    async def run_probe(self, attempt: AttemptId, health: HealthSpec) -> int:
        """Run a probe's command beside the service, as the service is run; its exit code.

        It is killed when the caller stops waiting. Its output goes nowhere.
        """
        context = self._running[attempt]
        spec = JobSpec(id=context.order.spec.id, argv=health.argv, shell=health.shell)
        try:
            launch = self._isolation.probe(context, spec, self._variables.of_attempt(context))
        except (TitanError, OSError) as error:
            raise ProbeFailed(f"the health command cannot run: {error}") from None
        timeout_s = health.timeout_ms / 1000 + _PROBE_MARGIN_S  # the asker gives up before
        try:
            return await self._tools.run(
                launch.argv,
                env=launch.env,
                log=Path(os.devnull),
                timeout_s=timeout_s,
                cwd=context.workspace.cwd,
                how=launch.how,
            )
        except HelperFailed as error:
            raise ProbeFailed(str(error)) from None

    def on_hopeless(self, attempt: AttemptId) -> None:
        """A service has been unhealthy for too long."""
        self._feed(UnhealthyTooLong(attempt=attempt))
