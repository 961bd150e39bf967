"""`titan worker`: one worker in this process. Its options are fields of `WorkerConfig`."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click
from click.core import ParameterSource

from titan.api.shown import shown_feature
from titan.cli import output
from titan.cli.log_output import LogOutput
from titan.cli.options import (
    all_of,
    amounts,
    duration_ms,
    lifeline_option,
    log_options,
    masters_option,
    own_files_options,
    seconds_option,
    service_ports_option,
)
from titan.cli.servers import process, publish_options, systemd_notify
from titan.cli.servers.token_option import token_option
from titan.cli.units import Duration, Size
from titan.config import DEFAULT_LISTEN, PORT_MAX
from titan.errors import UserError
from titan.files.lasting_folders import lasting_folder, user_data_folder
from titan.limits import (
    CHECKPOINT_PERIOD_S,
    ENVIRONMENTS_MAX,
    KIB,
    LOGS_KEPT,
    RESTART_TIMEOUT_S,
    RESTART_TIMEOUT_S_MAX,
    SLOTS_PER_WORKER_MAX,
)
from titan.spec.model import DEFAULT_CAPABILITY

if TYPE_CHECKING:
    from titan.exec.app import Worker
    from titan.exec.config import WorkerConfig


Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]

_NICENESS_BESIDE_MASTER: Final = 10

_ISOLATION: Final[tuple[Decorator, ...]] = (
    click.option("--namespace", "namespaces", multiple=True, metavar="NAME",
                 help="Accept only jobs of this namespace; may be repeated.  [default: all]"),
    click.option("--require-isolation", "requires_isolation", is_flag=True,
                 help="Accept only jobs that run in a sandbox or container."),
    click.option("--run-as", default="", metavar="USER",
                 help="Run jobs as this Unix user; requires root.  [default: the worker's user; "
                 "for root, titan-job or else nobody, except on a local cluster]"),
    click.option("--sandbox-bind", "sandbox_binds", multiple=True, metavar="PATH",
                 help="Mount this path read-only in sandboxes, and keep it visible in the /tmp of "
                 "each namespace; may be repeated.",
                 type=click.Path(exists=True, resolve_path=True, path_type=Path)),
    click.option("--container-engine", default="", metavar="COMMAND",
                 help="Container engine command (Docker or Podman) with its global options, or "
                 "none.  [default: podman, else docker]"),
    click.option("--container-option", "container_options", multiple=True, metavar="OPTION",
                 help="An extra argument for the engine's run command; may be repeated."),
    click.option("--container-network", default="", metavar="NAME",
                 help="Network for containers that request network access.  [default: the engine's]"),
    click.option("--container-pull", default="missing", show_default=True,
                 help="When to pull container images.", type=click.Choice(["missing", "always", "never"])),
    seconds_option("--container-pull-timeout", "container_pull_timeout_s", default=300.0, least=0.1,
                   about="Timeout for pulling a container image."),
    click.option("--keep-environments", "environments_max", default=ENVIRONMENTS_MAX, show_default=True,
                 help="Number of virtual environments to cache.", type=click.IntRange(min=1)),
    seconds_option("--build-timeout", "build_timeout_s", default=900.0, least=0.1,
                   about="Timeout for building a virtual environment."),
)  # fmt: skip


_KEEPING: Final = (
    (
        "--keep-logs",
        "logs_max",
        LOGS_KEPT,
        "Number of finished attempts whose logs are kept locally. Masters also store them.",
    ),
    ("--keep-logs-size", "logs_bytes", "16GiB", "Size limit for those local logs."),
    ("--keep-files-size", "files_bytes", "16GiB", "Cache size for artifacts and checkpoints."),
    ("--keep-bundles-size", "bundles_bytes", "8GiB", "Cache size for unpacked bundles."),
)


def keeping_options() -> Decorator:
    """How many logs, and how much of each kind of files. What is in use is never removed for it."""
    made = [
        click.option(
            option,
            name,
            type=Size() if isinstance(default, str) else click.IntRange(min=0),
            default=default,
            show_default=True,
            help=text,
        )
        for option, name, default, text in _KEEPING
    ]
    return all_of(made)


def time_limit_options() -> Decorator:
    """When the worker has to be gone."""
    made = (
        click.option("--time-limit", "time_limit_ms", metavar="DURATION",
                     callback=duration_ms(min_ms=1000),
                     help="Exit after this time, and accept no job that is expected to take "
                     "longer.  [default: the rest of its Slurm allocation, or none]"),
        click.option("--time-margin", "time_margin_ms", metavar="DURATION",
                     callback=duration_ms(min_ms=1000),
                     help="How long before the time limit running jobs are interrupted, to save "
                     "their checkpoints.  [default: 1m, at most a fifth of the limit]"),
    )  # fmt: skip
    return all_of(made)


def restart_options() -> Decorator:
    """What happens to running jobs while the worker is disconnected or restarting."""
    made = (
        click.option("--lost-after", "lost_after_ms", metavar="DURATION", callback=duration_ms(),
                     help="How long jobs wait for this worker when it is disconnected, unless "
                     "they set lost_after.  [default: half their run time, up to 10m]"),
        click.option("--restart-timeout", "restart_ms", metavar="DURATION", show_default=True,
                     default=f"{RESTART_TIMEOUT_S}s",
                     callback=duration_ms(max_ms=RESTART_TIMEOUT_S_MAX * 1000),
                     help="How long jobs keep running while the worker restarts."),
        click.option("--keep-jobs", is_flag=True,
                     help="Keep jobs running after SIGTERM or a crash too, as after SIGUSR2."),
    )  # fmt: skip
    return all_of(made)


def _data_or_default(ctx: click.Context, _param: click.Parameter, value: Path | None) -> Path:
    if value is not None or ctx.params.get("check"):
        return value or Path()
    return Path("/var/lib" if os.geteuid() == 0 else user_data_folder(), "titan-worker")


@click.command()
@masters_option()
@click.option("--tag", "capabilities", multiple=True, metavar="TAG",
              help=f"A tag in addition to {DEFAULT_CAPABILITY}; may be repeated.")  # fmt: skip
@click.option("--slots", type=click.IntRange(1, SLOTS_PER_WORKER_MAX), default=None,
              help="Number of concurrent jobs.  [default: one per available CPU]")  # fmt: skip
@click.option("--resource", "resources", multiple=True, metavar="NAME=N", callback=amounts,
              help="A resource to offer, such as cpus=8, memory=32GiB or gpus=1; "
              "overrides the detected amount. May be repeated.")  # fmt: skip
@click.option("--data", metavar="DIR", callback=_data_or_default,
              help="Data directory for the worker's ID, unsent results, logs and workspaces. "
              "The --keep-… options limit its logs and caches.  [default: "
              "~/.local/share/titan-worker; for root, /var/lib/titan-worker]",
              type=click.Path(file_okay=False, path_type=Path))  # fmt: skip
@click.option("--env", "env", multiple=True, metavar="NAME",
              help="Pass this environment variable through to jobs; may be repeated.")  # fmt: skip
@click.option("--shared", metavar="DIR", type=click.Path(file_okay=False, path_type=Path),
              help="A folder shared by all jobs as $TITAN_SHARED; Titan v1 scripts run in it.")  # fmt: skip
@click.option("--advertise", default="", metavar="HOST",
              help="Host at which others reach this worker's services and transient results.  "
              "[default: for services, the address from which it reaches the masters]")  # fmt: skip
@click.option("--peer-port", type=click.IntRange(0, PORT_MAX), default=0, metavar="PORT",
              help="Port at which other workers fetch transient results.  [default: any]")  # fmt: skip
@click.option("--no-peer-port", is_flag=True,
              help="Accept no connections from other workers; the leader relays instead.")  # fmt: skip
@service_ports_option()
@publish_options.hosts_option
@publish_options.ports_option
@click.option("--direct-addresses", is_flag=True,
              help="Give jobs the current address of a service instead of a stable one.")  # fmt: skip
@seconds_option("--checkpoint-every", "checkpoint_s", default=CHECKPOINT_PERIOD_S, least=0.1,
                about="How often changed checkpoints are published.")  # fmt: skip
@click.option("--name", default="", help="Display name.  [default: the hostname]")
@click.option("--python", default=sys.executable, metavar="PATH",
              help="Python interpreter for .py jobs that do not specify one.  [default: "
              "Titan's own]",
              type=click.Path(exists=True, dir_okay=False))  # fmt: skip
@all_of(_ISOLATION)
@keeping_options()
@click.option("--check", is_flag=True, is_eager=True,
              help="Report which features this machine supports, run a trial job, and exit.")  # fmt: skip
@click.option("--ephemeral", is_flag=True, help="Shut down after being idle for --idle-timeout.")
@click.option("--idle-timeout", "idle_s", type=Duration(), default=0, metavar="DURATION",
              help="Idle time before an --ephemeral worker shuts down.  [default: the pool's "
              "setting, or 5m]")  # fmt: skip
@seconds_option("--drain-timeout", "drain_s", default=20.0,
                about="How long running jobs have to finish after SIGTERM.")  # fmt: skip
@seconds_option("--stop-timeout", "stop_s", default=5.0, least=0.1,
                about="Grace period for a job to stop before it is killed.")  # fmt: skip
@restart_options()
@time_limit_options()
@token_option("Join token for a secure cluster; needed only on the first start.")
@click.option("--token-file", type=click.File("rb"), metavar="PATH",
              help="Read the join token from this file, or from standard input for -.")  # fmt: skip
@own_files_options()
@click.option("--temporary", is_flag=True, hidden=True)
@click.option("--beside", hidden=True, type=click.Path(file_okay=False, path_type=Path))
@click.option("--launch", default="", hidden=True)
@click.option("--launched-in", hidden=True, type=click.Path(file_okay=False, path_type=Path))
@log_options()
@lifeline_option()
def worker(
    *,
    masters: tuple[str, ...] | None,
    capabilities: tuple[str, ...],
    slots: int | None,
    resources: dict[str, int],
    data: Path,
    env: tuple[str, ...],
    shared: Path | None,
    advertise: str,
    peer_port: int,
    no_peer_port: bool,
    direct_addresses: bool,
    service_ports: tuple[int, int],
    publish_hosts: tuple[str, ...],
    publish_ports: tuple[int, int] | None,
    checkpoint_s: float,
    name: str,
    python: str,
    check: bool,
    ephemeral: bool,
    idle_s: float,
    drain_s: float,
    stop_s: float,
    time_limit_ms: int | None,
    token: str,
    token_file: BinaryIO | None,
    tls_cert: Path | None,
    tls_key: Path | None,
    tls_ca: Path | None,
    temporary: bool,
    beside: Path | None,
    launch: str,
    launched_in: Path | None,
    log: LogOutput,
    die_with_parent: int,
    logs_max: int,
    logs_bytes: int,
    files_bytes: int,
    bundles_bytes: int,
    **isolation: Any,
) -> None:
    """Start a worker.

    The worker connects to the masters and needs no inbound port.

    SIGTERM drains the worker: it stops accepting jobs and exits when they finish. Jobs still
    running after --drain-timeout are killed and rescheduled. Ctrl-C kills them immediately.

    In a Slurm allocation, the worker offers the CPUs, memory, GPUs and time of that allocation.

    Use SIGUSR2 for restarts and upgrades: the worker exits, its jobs and services keep running,
    and the next worker with the same --data adopts them.

    \b
    Examples:
      titan worker --masters 10.0.0.1:9090,10.0.0.2:9090 --tag GPU \\
          --slots 4 --data /var/lib/titan-worker
    """
    log.set_up()
    process.require_process_table()
    process.die_with_parent(die_with_parent)
    if launched_in is not None:
        _tell_launcher(launched_in)
    if beside is not None:
        token = _join_beside(beside, data=data, masters=masters or ())

    from titan.exec.config import InsecureClusterError, WorkerConfig
    from titan.exec.host.allocation import find_allocation
    from titan.exec.host.resources import default_slots
    from titan.security.own_files import given

    allocation = find_allocation(os.environ)
    limits_ms = [one for one in (time_limit_ms, allocation.left_ms) if one is not None]
    config = WorkerConfig(
        masters=masters or (DEFAULT_LISTEN,),
        capabilities=capabilities,
        slots=slots or allocation.cpus or default_slots(),
        data_dir=data,
        lasting_volumes=lasting_folder("volumes") if temporary else None,
        env=env,
        shared=shared,
        checkpoint_s=checkpoint_s,
        name=name,
        advertise=advertise,
        peer_port=None if no_peer_port else peer_port,
        direct_addresses=direct_addresses,
        service_ports=service_ports,
        publish_hosts=publish_hosts,
        publish_ports=publish_ports
        or (publish_options.NO_PORTS if ephemeral else publish_options.UNPRIVILEGED_PORTS),
        python=python,
        resources=allocation.resources | resources,
        time_limit_ms=min(limits_ms, default=None),
        ephemeral=ephemeral,
        idle_ms=int(idle_s * 1000),
        launch=launch,
        token=token if token_file is None else _read_token(token_file),
        own_files=given(tls_cert, tls_key, tls_ca),
        kill_grace_ms=int(stop_s * 1000),
        logs_max=logs_max,
        logs_bytes_max=logs_bytes,
        files_bytes_max=files_bytes,
        bundles_bytes_max=bundles_bytes,
        **isolation,
    )
    if os.geteuid() == 0 and (config.run_as or not check):
        from titan.cli.servers.default_job_user import with_job_user

        config = with_job_user(config)
    if check:
        _show_what_it_can(config)
        return
    if not temporary:  # An embedded worker must start at once, and ends with its program.
        _pin_release(data)
    try:
        _work(config, drain_s=drain_s)
    except InsecureClusterError:
        _work(with_job_user(config, is_insecure=True), drain_s=drain_s)


def _join_beside(master_data: Path, *, data: Path, masters: tuple[str, ...]) -> str:
    """Return the token of a node's worker. Its jobs inherit its priority, and so yield to the master."""
    from titan.cli.servers.own_master import worker_token

    systemd_notify.tell(READY="1", STATUS="waits for its master")
    token = worker_token(master_data, worker_data=data, peers=masters)
    os.nice(_NICENESS_BESIDE_MASTER)
    return token


def _pin_release(data: Path) -> None:
    from titan.exec.datadir import DataDir
    from titan.exec.release import copies

    with contextlib.closing(DataDir(data)) as locked:
        copies.pin(locked.releases)


def _read_token(file: BinaryIO) -> str:
    from titan.files.text_files import read_stream

    token = read_stream(file, bytes_max=4 * KIB).strip()
    if not token:
        raise UserError(
            "--token-file is empty", hint="`titan tokens create worker` creates a token"
        )
    return token


def _tell_launcher(folder: Path) -> None:
    """The master that launched it may have died before it noted this process down."""
    from titan.master.providers.local import Folder

    Folder(folder).note(os.getpid())


def _show_what_it_can(config: WorkerConfig) -> None:
    from titan.exec.host import site
    from titan.exec.host.job_user import JobUser
    from titan.exec.isolation.detect import report
    from titan.exec.launch import env_vars
    from titan.exec.python import interpreters

    of_isolation = report(config)
    user = JobUser.find(config.run_as) if config.run_as else None
    env = env_vars.of_helpers(os.environ, data_dir=config.data_dir, user=user.env if user else {})
    of_python = interpreters.problem_of(config.python, env=env, user=user)
    of_site, is_usable = site.report(config.data_dir)
    rows = [
        *of_isolation,
        *of_site,
        ("python", "no" if of_python else "yes", of_python or config.python),
    ]
    of_job = ""
    if is_usable and not of_python:
        options = ["--python", config.python, "--container-engine", "none"]
        options += [word for variable in config.env for word in ("--env", variable)]
        of_job = _try_job([*options, *(["--run-as", config.run_as] if user else [])])
        rows.append(("trial job", "no" if of_job else "yes", ""))
    rows = [(shown_feature(feature), available, how) for feature, available, how in rows]
    output.print_table(("feature", "available", "details"), rows, empty="")
    if of_job:
        output.say(f"the trial job failed: {of_job}", err=True)
    has_data = (
        click.get_current_context().get_parameter_source("data") is ParameterSource.COMMANDLINE
    )
    if has_data and not sys.stdin.isatty():
        return  # A script that names the data directory gets a report, not a verdict.
    if user is not None:
        user.check_access(config.data_dir.resolve())
    if of_python or of_job or not is_usable:
        raise click.exceptions.Exit(1)


def _try_job(worker_options: list[str]) -> str:
    """Return why a worker with these options cannot run a job, or "" if it can."""
    # A separate process keeps the token, namespace and masters of the real cluster out of the trial.
    env = {name: value for name, value in os.environ.items() if not name.startswith("TITAN_")}
    argv = [sys.executable, "-P", "-m", "titan.cli.submit.trial_job", *worker_options]
    done = subprocess.run(
        argv, env=env, capture_output=True, text=True, errors="replace", check=False
    )
    return (done.stderr.strip() or f"exit code {done.returncode}") if done.returncode else ""


def _work(config: WorkerConfig, *, drain_s: float) -> None:
    """Run the worker until a signal or until it leaves by itself."""
    from titan.exec.app import Worker

    agent = Worker(config)

    async def service(stop: process.Stop) -> None:
        process.call_at_once(signal.SIGTERM, agent.note_term)
        running = asyncio.create_task(agent.run(), name="worker")
        # It may have to wait for its masters, and a machine that boots may not.
        systemd_notify.tell(READY="1", STATUS="looks for work")
        asked = asyncio.create_task(stop.wait(), name="stop")
        await asyncio.wait((running, asked), return_when=asyncio.FIRST_COMPLETED)
        if not running.done():
            is_terminated = stop.number == signal.SIGTERM
            keeps_jobs = stop.number == signal.SIGUSR2 or (is_terminated and config.keep_jobs)
            if not (keeps_jobs and await agent.hand_over(is_terminated=is_terminated)):
                await _leave(agent, drain_s=0 if stop.number == signal.SIGINT else drain_s)
        asked.cancel()
        await running

    process.serve(service, restart_signal=signal.SIGUSR2)


async def _leave(agent: Worker, *, drain_s: float) -> None:
    """Let jobs end for so long, then end them; they run elsewhere without spending a retry."""
    if drain_s > 0:
        try:
            async with asyncio.timeout(drain_s):
                await agent.stop(drain=True, timeout_s=drain_s)
        except TimeoutError:
            pass
    await agent.stop()
