"""Prompts for the usual questions: what a person picks from a menu instead of typing it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from mcp.server import MCPServer


def add(server: MCPServer[Any]) -> None:
    """Put all of them on the server."""

    @server.prompt(title="What failed last night?")
    def last_night() -> str:
        """Group the failures of the last 16 hours by cause."""
        return (
            'Call find_runs(state="FAILED", hours=16), then why_did_it_fail for each run. '
            "Group the runs by cause and suggest a fix for each group. Do not change "
            "anything."
        )

    @server.prompt(title="Why is my job not starting?")
    def not_starting(job: str) -> str:
        """Explain why a job is waiting."""
        return (
            f"Call why_does_it_wait for the job {job!r}. Explain in one sentence what it "
            "is waiting for, and propose the smallest change that would start it."
        )

    @server.prompt(title="Repair a failed run")
    def repair(run: str) -> str:
        """Diagnose a failed run and propose a fix for confirmation."""
        return (
            f"Use why_did_it_fail to find out why {run} failed. Use plan_change to plan a "
            "fix that reruns only the necessary jobs. Show me the plan, and apply it only "
            "after I confirm."
        )
