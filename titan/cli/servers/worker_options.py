"""Options of `titan worker`: how jobs are isolated, and what is kept on disk. Fields of `WorkerConfig`."""

from __future__ import annotations

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

from titan.cli.options import duration_ms
from titan.limits import ENVIRONMENTS_MAX, LOGS_KEPT, RESTART_TIMEOUT_S, RESTART_TIMEOUT_S_MAX

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]

_ISOLATION: Final[tuple[Decorator, ...]] = (
    click.option("--namespace", "namespaces", multiple=True, metavar="NAME",
                 help="Accept only jobs of this namespace; may be repeated.  [default: all]"),
    click.option("--require-isolation", "requires_isolation", is_flag=True,
                 help="Accept only jobs that run in a sandbox or container."),
    click.option("--run-as", default="", metavar="USER",
                 help="Run jobs as this Unix user; requires root.  [default: the worker's user]"),
    click.option("--sandbox-bind", "sandbox_binds", multiple=True, metavar="PATH",
                 help="Mount this path read-only in sandboxes; may be repeated.",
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
    click.option("--container-pull-timeout", "container_pull_timeout_s", default=300.0,
                 help="Timeout for pulling a container image.",
                 show_default=True, metavar="SECONDS", type=click.FloatRange(min=0.1)),
    click.option("--environments", "environments_max", default=ENVIRONMENTS_MAX, show_default=True,
                 help="Number of virtual environments to cache.", type=click.IntRange(min=1)),
    click.option("--build-timeout", "build_timeout_s", default=900.0, show_default=True,
                 metavar="SECONDS", help="Timeout for building a virtual environment.",
                 type=click.FloatRange(min=0.1)),
)  # fmt: skip


def isolation_options() -> Decorator:
    """All of them, in the order of the help."""

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        for option in reversed(_ISOLATION):
            command = option(command)
        return command

    return decorate


_KEEPING: Final = (
    (
        "--keep-logs",
        "logs_max",
        LOGS_KEPT,
        "Number of finished attempts whose logs are kept locally. Masters also store them.",
    ),
    ("--keep-logs-mb", "logs_mb", 16_384, "Size limit for those local logs, in MiB."),
    ("--keep-files-mb", "files_mb", 16_384, "Cache size for artifacts and checkpoints, in MiB."),
    ("--keep-bundles-mb", "bundles_mb", 8_192, "Cache size for unpacked bundles, in MiB."),
)


def keeping_options() -> Decorator:
    """How many logs, and how much of each kind of files. What is in use is never removed for it."""
    made = [
        click.option(
            option, name, type=click.IntRange(min=0), default=default, show_default=True, help=text
        )
        for option, name, default, text in _KEEPING
    ]
    return lambda command: functools.reduce(lambda to, option: option(to), reversed(made), command)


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
    return lambda command: functools.reduce(lambda to, option: option(to), reversed(made), command)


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
    return lambda command: functools.reduce(lambda to, option: option(to), reversed(made), command)
