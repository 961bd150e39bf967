"""`python -m chaos`: list scenarios, run one, check a history, draw its report."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import sys
import time
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import click
import uvloop

from chaos.application import incidents
from chaos.application.site import install
from chaos.application.trial import Trial
from chaos.checkers.everything import check
from chaos.history import load
from chaos.joins import Broken, Joins
from chaos.network.namespaces import why_not
from chaos.report.summary import last_line, summary
from chaos.runner import Settings, run
from chaos.scenarios import SCENARIOS
from chaos.soak import GROWTH_MAX, Soak
from chaos.stateful.machines import isolated
from chaos.stateful.rounds import FAULTS, OPERATIONS, SEQUENCES, Rounds

VIOLATIONS_SHOWN_MAX = 20


@click.group()
def main() -> None:
    """Hurt a cluster of real processes while it works, and judge what it did."""


@main.command("list")
def list_scenarios() -> None:
    """Name the scenarios and their faults."""
    for scenario in SCENARIOS.values():
        click.echo(f"{scenario.name:18} {scenario.about}; {scenario.masters} masters")
        for lane in scenario.lanes:
            click.echo(f"{'':18}   {', '.join(lane)}")


@main.command("run")
@click.option(
    "--scenario", type=click.Choice(sorted(SCENARIOS)), default="mixed", show_default=True
)
@click.option("--seed", type=int, help="Of faults and clients.  [default: drawn]")
@click.option("--duration", type=float, default=60.0, show_default=True, help="Seconds of traffic.")
@click.option("--masters", type=click.IntRange(1, 9), help="[default: the scenario's, mostly 3]")
@click.option("--workers", type=click.IntRange(0, 20), default=2, show_default=True)
@click.option("--slots", type=click.IntRange(1, 64), default=4, show_default=True)
@click.option("--network", default="auto", show_default=True,
              type=click.Choice(["auto", "namespaces", "proxy", "plain"]))  # fmt: skip
@click.option("--rtt", "rtt_ms", type=click.FloatRange(0, 150), default=0.0, metavar="MS",
              help="Round-trip time of every link, plus up to a quarter; uses namespaces.")  # fmt: skip
@click.option("--tls", is_flag=True, help="Give every member and client a certificate.")
@click.option("--rest-ms", type=float, default=10.0, show_default=True,
              help="What each client rests between two operations.")  # fmt: skip
@click.option("--python", type=click.Path(exists=True, dir_okay=False),
              help="Run every second master on this Python; it needs Titan's dependencies.")  # fmt: skip
@click.option("--out", type=click.Path(file_okay=False, path_type=Path),
              help="Where everything is kept.  [default: chaos-runs/SCENARIO-SEED-TIME]")  # fmt: skip
def run_scenario(
    *, scenario: str, seed: int | None, duration: float, masters: int | None, workers: int, slots: int,
    network: str, rest_ms: float, out: Path | None, python: str | None, rtt_ms: float, tls: bool,
) -> None:  # fmt: skip
    """Run a scenario; exit code 0 only when every check held."""
    seed = random.randrange(10**6) if seed is None else seed
    masters = masters or SCENARIOS[scenario].masters
    settings = Settings(
        scenario, seed, duration, masters, workers, slots, network, rest_ms, python or "", rtt_ms, tls,
    )  # fmt: skip
    if rtt_ms and network not in ("auto", "namespaces"):
        raise click.UsageError("--rtt needs --network namespaces")
    if rtt_ms and (why := asyncio.run(why_not())):
        raise click.UsageError(why)
    if tls and SCENARIOS[scenario].script is not None:
        raise click.UsageError(f"the scenario {scenario} does not run with --tls")
    out = (out or Path("chaos-runs") / f"{scenario}-{seed}-{int(time.time())}").resolve()
    if out.exists() and any(out.iterdir()):
        raise click.UsageError(f"{out} is not empty; a run starts with nothing")
    click.echo(f"seed {seed}; to repeat:\n  {settings.command}\nin {out}")
    try:
        asyncio.run(_until_told(run(settings, SCENARIOS[scenario], out=out)))
    finally:
        if (out / "history.jsonl").exists():
            clean = _judge(out / "history.jsonl", report=out)
    raise SystemExit(0 if clean else 1)


@main.command("joins")
@click.option("--count", type=click.IntRange(1), default=50, show_default=True)
@click.option("--seed", type=int, default=1, show_default=True, help="Of the links' delays.")
@click.option("--out", type=click.Path(file_okay=False, path_type=Path),
              help="Where everything is kept.  [default: chaos-runs/joins-SEED-TIME]")  # fmt: skip
def run_joins(*, count: int, seed: int, out: Path | None) -> None:
    """Join masters with TLS under load, delays and kills; exit code 0 only if writes never stall."""
    out = (out or Path("chaos-runs") / f"joins-{seed}-{int(time.time())}").resolve()
    joins = Joins(out, seed=seed)
    try:
        asyncio.run(_until_told(joins.run(count)))
    except Broken as error:
        raise click.ClickException(f"{error}\nlogs are in {out}") from None
    finally:
        click.echo(
            f"{joins.hardships.total()} joins {dict(joins.hardships)}, {joins.writes} writes, "
            f"at most {joins.longest_stall_s:.2f} s apart"
        )


@main.command("soak")
@click.option("--connections", type=click.IntRange(0), default=100_000, show_default=True)
@click.option("--runs", type=click.IntRange(0), default=20_000, show_default=True)
@click.option("--out", type=click.Path(file_okay=False, path_type=Path),
              help="Where everything is kept.  [default: chaos-runs/soak-TIME]")  # fmt: skip
def run_soak(*, connections: int, runs: int, out: Path | None) -> None:
    """Load a cluster with TLS; exit code 0 only if no process grows by 5 % after the warm-up."""
    out = (out or Path("chaos-runs") / f"soak-{int(time.time())}").resolve()
    soak = Soak(out, say=click.echo)
    try:
        uvloop.run(_until_told(soak.run(connections=connections, runs=runs)))
    except Broken as error:
        raise click.ClickException(f"{error}\nlogs are in {out}") from None
    growth = soak.growth()
    listed = "  ".join(f"{name} {share:+.1%}" for name, share in growth.items())
    click.echo(f"{connections} connections, {runs} runs; growth after the warm-up: {listed}")
    raise SystemExit(0 if max(growth.values()) < GROWTH_MAX else 1)


@main.command("stateful")
@click.option("--duration", type=float, default=600.0, show_default=True, help="Seconds of faults.")
@click.option("--seed", type=int, default=1, show_default=True, help="Of faults and operations.")
@click.option("--python", type=click.Path(exists=True, dir_okay=False), default=sys.executable,
              help="The Python whose Titan runs the cluster.  [default: this one]")  # fmt: skip
@click.option("--only", multiple=True, type=click.Choice([*FAULTS, *OPERATIONS, *SEQUENCES]),
              help="Draw only this fault, or this operation; may be repeated.")  # fmt: skip
@click.option("--out", type=click.Path(file_okay=False, path_type=Path),
              help="Where everything is kept; the user nobody must be able to reach it.  "
                   "[default: /var/tmp/chaos-stateful-SEED-TIME]")  # fmt: skip
@click.option("--inside", is_flag=True, hidden=True)
def run_stateful(
    *,
    duration: float,
    seed: int,
    python: str,
    only: tuple[str, ...],
    out: Path | None,
    inside: bool,
) -> None:
    """Hurt PostgreSQL and Redis on six machines; exit code 0 only when every check held."""
    out = (out or Path(f"/var/tmp/chaos-stateful-{seed}-{int(time.time())}")).resolve()
    if out.exists() and any(out.iterdir()):
        raise click.UsageError(f"{out} is not empty; a run starts with nothing")
    if not inside:
        try:
            raise SystemExit(isolated([sys.executable, "-m", "chaos", *sys.argv[1:], "--inside"]))
        except Broken as error:
            raise click.ClickException(str(error)) from None
    click.echo(f"seed {seed}, in {out}")
    rounds = Rounds(out, seed=seed, python=str(Path(python).absolute()), say=click.echo)
    violations = asyncio.run(rounds.run(duration_s=duration, steps=only))
    for violation in violations:
        click.echo(str(violation))
    evidence = rounds.evidence
    click.echo(
        f"{rounds.count} rounds, {len(evidence.replies)} replies, {len(evidence.deploys)} deploys, "
        f"{len(evidence.kept)} folders: {len(violations)} violations"
    )
    raise SystemExit(1 if violations else 0)


@main.command("application")
@click.option("--duration", type=float, default=600.0, show_default=True,
              help="Seconds of incidents; each happens at least once.")  # fmt: skip
@click.option("--short", is_flag=True, help="Each incident once, small, and without random kills.")
@click.option("--seed", type=int, default=1, show_default=True, help="Of incidents and kills.")
@click.option("--python", type=click.Path(exists=True, dir_okay=False), default=sys.executable,
              help="The Python that runs the cluster and the shop.  [default: this one]")  # fmt: skip
@click.option("--only", multiple=True, type=click.Choice(incidents.names()),
              help="Draw only this incident; may be repeated.")  # fmt: skip
@click.option("--upgrade-from", "commit", default="", metavar="COMMIT",
              help="Start with this release, and upgrade it before the incidents.")  # fmt: skip
@click.option("--out", type=click.Path(file_okay=False, path_type=Path),
              help="Where everything is kept; the user nobody must be able to reach it.  "
                   "[default: /var/tmp/chaos-application-SEED-TIME]")  # fmt: skip
def run_application(
    *,
    duration: float,
    short: bool,
    seed: int,
    python: str,
    only: tuple[str, ...],
    commit: str,
    out: Path | None,
) -> None:
    """Put a Django shop through incidents; exit code 0 only when every check held."""
    out = (out or Path(f"/var/tmp/chaos-application-{seed}-{int(time.time())}")).resolve()
    if out.exists() and any(out.iterdir()):
        raise click.UsageError(f"{out} is not empty; a run starts with nothing")
    if os.geteuid() != 0:
        raise click.UsageError("this scenario needs root, because its workers have --run-as")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    click.echo(f"seed {seed}, in {out}")
    python = str(Path(python).absolute())
    older = install(commit, out / "older", beside=python) if commit else ""
    trial = Trial(out, seed=seed, python=python, is_short=short, say=click.echo, older_python=older)
    violations = trial.run(duration_s=0 if short else duration, only=only)
    for violation in violations[:VIOLATIONS_SHOWN_MAX]:
        click.echo(str(violation))
    processes = {entry.process for entry in trial.ledger.entries} - {""}
    click.echo(
        f"{len(trial.happened)} incidents, {len(trial.calls)} calls in {len(processes)} processes: "
        f"{len(violations)} violations"
    )
    raise SystemExit(1 if violations else 0)


@main.command("check")
@click.argument("history", type=click.Path(exists=True, dir_okay=False, path_type=Path))
def check_history(*, history: Path) -> None:
    """Judge a recorded history again."""
    raise SystemExit(0 if _judge(history, report=None) else 1)


@main.command("report")
@click.argument("folder", type=click.Path(exists=True, file_okay=False, path_type=Path))
def report(*, folder: Path) -> None:
    """Draw the report of a run again."""
    raise SystemExit(0 if _judge(folder / "history.jsonl", report=folder) else 1)


async def _until_told(work: Coroutine[Any, Any, None]) -> None:
    """SIGTERM ends a run like Ctrl-C: members, namespaces and mounts are taken away."""
    task = asyncio.ensure_future(work)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    await task


def _judge(path: Path, *, report: Path | None) -> bool:
    history = load(path)
    violations = check(history)
    if report is not None:
        from chaos.report.write import write_report  # Matplotlib is slow to import

        click.echo(f"report: {', '.join(map(str, write_report(history, violations, report)))}")
    click.echo(summary(history, violations))
    for violation in violations[:VIOLATIONS_SHOWN_MAX]:
        click.echo(str(violation))
    click.echo(last_line(history, violations))
    return not violations


if __name__ == "__main__":
    main()
