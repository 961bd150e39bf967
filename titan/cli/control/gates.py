"""`titan gates`, `approve` and `reject`: what waits for people, and deciding it."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from titan.api.gates import GateView
from titan.api.nouns.gates import Gates
from titan.api.operations.names import Target
from titan.cli import ask, output
from titan.cli.derived import VerbCall, print_view, reports, shows, takes
from titan.cli.display.pauses import say_pause
from titan.cli.groups import Group
from titan.cli.monitor.jobs import show_job
from titan.errors import TitanError
from titan.spec.gates import answers_text

if TYPE_CHECKING:
    from titan.api.nouns.gates import Decided
    from titan.sdk import AsyncClient

_COLUMNS = (
    "run",
    "pipeline",
    "gate",
    "waiting",
    "left",
    "approvals",
    "approvers",
    "message",
    "form",
)


@click.group(cls=Group)
def gates() -> None:
    """List pending approvals.

    \b
    Examples:
      titan gates list
    """


@shows(gates, Gates.list)
def list_gates(found: list[GateView], *, client: AsyncClient) -> None:
    """Decide with `titan approve` or `titan reject`.

    \b
    Examples:
      titan gates --run RUN
    """
    output.print_table(_COLUMNS, [gate_row(gate) for gate in found], empty="no pending approvals")
    if not client.is_safe and any(gate.users or gate.roles for gate in found):
        output.say_claims("approver names and roles")


@takes(gates, Gates.get)
def get(call: VerbCall[GateView]) -> None:
    gate = call()
    if output.wants_json():
        print_view(gate)
    elif gate.state == "WAITING":
        output.print_table(_COLUMNS, [gate_row(gate)], empty="")
    else:
        show_job(Target(gate.run, gate.id))


def gate_row(gate: GateView) -> tuple[str, ...]:
    """A gate as a row of the table."""
    fields = [
        answers_text({name: gate.answers.get(name)}) or f"{name}{'*' if one.required else ''}"
        for name, one in gate.form.items()
    ]
    return (
        gate.run,
        gate.run_name,
        gate.id,
        output.ago(gate.opened_ms),
        output.took(time.time_ns() // 1_000_000, gate.due_ms),
        f"{len(gate.approvals)} of {gate.wanted}",
        ", ".join((*gate.users, *(f"role {role}" for role in gate.roles))) or "anybody",
        gate.message,
        ", ".join(fields) or "-",
    )


@takes(None, Gates.approve)
def approve(call: VerbCall[Decided]) -> None:
    """
    \b
    Examples:
      titan approve RUN review --comment 'Looks good'
    """

    async def work(client: AsyncClient) -> None:
        done = await call.run(client)
        if not output.wants_json():
            with suppress(TitanError):  # The decision is made.
                _show_answers(await client.gates.get(done.gate, run=done.run))
        await _tell(client, done)

    ask.run(work)


def _show_answers(gate: GateView) -> None:
    if text := answers_text(gate.answers):
        output.say(f"answers: {text}", err=True)
    if len(gate.approvals) == 1:  # This decision has begun the round.
        earlier = (
            made for made in gate.decisions if made.superseded and made.round == gate.round - 1
        )
        if voided := [made.by for made in earlier if made.by != gate.approvals[0].by]:
            output.say(
                f"the answers changed, which voids the approval of {', '.join(voided)}", err=True
            )


@reports(None, Gates.reject)
async def reject(done: Decided, *, client: AsyncClient) -> None:
    """
    \b
    Examples:
      titan reject RUN review --comment 'Accuracy is too low'
    """
    await _tell(client, done)


async def _say_run(client: AsyncClient, done: Decided) -> None:
    """What the decision led to. It is made, so this must not fail the command."""
    try:
        run = await client.runs.get(done.run)
    except TitanError:
        return
    decision = "approved" if done.state == "COMPLETED" else "rejected"
    follow = "" if run.over else f"; to follow it: titan wait {run.id}{output.here()}"
    words = f"the gate is {decision}; run {run.name} is {run.state}: "
    output.say(words, *output.run_words(run), follow, err=True)
    say_pause(run.pause)


async def _tell(client: AsyncClient, done: Decided) -> None:
    if output.wants_json():
        output.print_json(done._asdict())
        return
    if done.state == "WAITING":
        output.say(f"{done.gate} of run {done.run}: {done.approvals} of {done.wanted} approvals")
    else:
        output.say(f"{done.gate} of run {done.run} is {done.state}")
        await _say_run(client, done)
    if not client.is_safe:
        output.say_claims("approver names and roles")
