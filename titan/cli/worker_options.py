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
                 help="Run jobs as another user of this machine; needs root."),
    click.option("--sandbox-bind", "sandbox_binds", multiple=True, metavar="PATH",
                 help="Show this to sandboxes too, read-only; may be repeated.",
                 type=click.Path(exists=True, resolve_path=True, path_type=Path)),
    click.option("--container-engine", default="", metavar="COMMAND",
                 help="Engine with its own options, or none.  [default: podman, else docker]"),
    click.option("--container-option", "container_options", multiple=True, metavar="OPTION",
                 help="One word for the engine's run; may be repeated."),
    click.option("--container-network", default="", metavar="NAME",
                 help="Network of containers that ask for one.  [default: the engine's]"),
    click.option("--container-pull", default="missing", show_default=True,
                 help="When to fetch an image.", type=click.Choice(["missing", "always", "never"])),
    click.option("--container-pull-timeout", "container_pull_timeout_s", default=300.0,
                 show_default=True, metavar="SECONDS", type=click.FloatRange(min=0.1)),
    click.option("--environments", "environments_max", default=ENVIRONMENTS_MAX, show_default=True,
                 help="How many virtual environments to keep.", type=click.IntRange(min=1)),
    click.option("--build-timeout", "build_timeout_s", default=900.0, show_default=True,
                 metavar="SECONDS", help="For building one of them.",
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
    ("--keep-logs", "logs_max", LOGS_KEPT, "Logs of ended attempts; masters keep them as well."),
    ("--keep-logs-mb", "logs_mb", 16_384, "The same bound in MiB."),
    ("--keep-files-mb", "files_mb", 16_384, "Artifacts and checkpoints kept for reuse, in MiB."),
    ("--keep-bundles-mb", "bundles_mb", 8_192, "Unpacked bundles kept for reuse, in MiB."),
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


def restart_options() -> Decorator:
    """What happens to running jobs while the worker is disconnected or restarting."""
    made = (
        click.option("--lost-after", "lost_after_ms", metavar="DURATION", callback=duration_ms(),
                     help="How long its jobs wait for it when it is disconnected, unless they set "
                          "lost_after.  [default: half their run time, up to 10m]"),
        click.option("--restart-timeout", "restart_ms", metavar="DURATION", show_default=True,
                     default=f"{RESTART_TIMEOUT_S}s",
                     callback=duration_ms(max_ms=RESTART_TIMEOUT_S_MAX * 1000),
                     help="How long jobs keep running between two worker processes."),
        click.option("--keep-jobs", is_flag=True,
                     help="Keep jobs running after SIGTERM or a crash too, as after SIGUSR2."),
    )  # fmt: skip
    return lambda command: functools.reduce(lambda to, option: option(to), reversed(made), command)
