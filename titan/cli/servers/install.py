"""`titan install`: a master or a worker as a service of systemd."""

from __future__ import annotations

import os
import pwd
import re
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from titan.cli import output
from titan.cli.flags import flags_of
from titan.cli.servers import layout, service_users
from titan.cli.servers.installed_master import config_of, finish
from titan.cli.servers.node import node, worker_options
from titan.cli.servers.service_users import JOB_USER, MASTER_USER, WORKER_USER
from titan.cli.servers.systemd_control import Place, place_of, systemctl
from titan.cli.servers.systemd_units import NODE, WORKER, Service, keeps_jobs, unit
from titan.common.atomic_files import replace_file
from titan.errors import UserError
from titan.files.data_folders import NODE_WORKER

_TOKEN: Final = "TITAN_TOKEN"  # noqa: S105 - what the variable is called
_OPTIONS: Final = "TITAN_OPTIONS"
_VALUE: Final = r"""(?:"(?:[^"\\]|\\[\s\S])*"|'[^']*'|[^\n\\]|\\[\s\S])*"""  # may span lines
_BOOTED: Final = Path("/run/systemd/system")  # as sd_booted(3) has it
_SEPARATE: Final = {NODE: (MASTER_USER, ""), WORKER: (WORKER_USER, JOB_USER)}  # service, jobs
_PASS_ON: Final = {"ignore_unknown_options": True, "allow_interspersed_args": False}


class _Kind(click.Choice[str]):
    """An unknown option before the kind arrives here, because such options are passed on."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Report it as an option."""
        if str(value).startswith("--"):
            raise click.NoSuchOption(str(value).partition("=")[0], ctx=ctx)
        return super().convert(value, param, ctx)


@click.command(context_settings=_PASS_ON)
@click.option("--user", "is_own", is_flag=True,
              help="Install a systemd user service, which does not require root.")  # fmt: skip
@click.option("--as", "runs_as", default="", metavar="USER",
              help="Run the service, and a worker's jobs, as this user.")  # fmt: skip
@click.option("--separate-users", is_flag=True,
              help="Move an existing service to the users of a new install: titan for a master, "
              "root for a worker, titan-job for its jobs.")  # fmt: skip
@click.option(
    "--name",
    "service",
    default="",
    metavar="NAME",
    help="Name of the systemd service.  [default: titan-node or titan-worker]",
)
@click.option("--dry-run", "show", is_flag=True, help="Print the unit file without installing it.")
@click.option("--no-start", is_flag=True, help="Do not start the service or enable it at boot.")
@click.argument("kind", type=_Kind(["master", NODE, WORKER]), metavar="master|node|worker")
@click.argument("options", nargs=-1, type=click.UNPROCESSED)
def install(
    *,
    is_own: bool,
    runs_as: str,
    separate_users: bool,
    service: str,
    show: bool,
    no_start: bool,
    kind: str,
    options: tuple[str, ...],
) -> None:
    """Install a master or worker as a systemd service.

    Accepts the options of `titan node`, `titan master` or `titan worker`, and starts the service.
    A node that runs jobs gets a second service for its worker.

    \b
    Examples:
      sudo titan install node --peers a,b,c
      sudo titan install master --listen 10.0.0.1:9090 --http 10.0.0.1:9080
      sudo titan install worker --masters 10.0.0.1:9090 --token titan-join-worker-…
      titan install --user worker --masters 10.0.0.1:9090
    """
    wants_jobs, kind = kind == NODE, NODE if kind == "master" else kind
    name = service or f"titan-{kind}"
    place = place_of(name, is_own=is_own)
    has_data = any(each.partition("=")[0] == "--data" for each in options)
    if not has_data:
        options = (*options, "--data", str(place.data))
    words, token, leaving_s = _checked(kind, options)
    file, data = place.units / f"{name}.service", Path(words[words.index("--data") + 1])
    if separate_users and (is_own or runs_as):
        raise UserError("--separate-users cannot be combined with --user or --as")
    drop_in = place.units / f"{name}.service.d" / layout.SHARED_USER_DROP_IN
    shares_user = data.resolve() == layout.SHARED_USER_DATA.resolve()
    earlier = _first_text(file) or ("" if is_own else _packaged_unit(name, data=data))
    running = _first_text(drop_in) or earlier
    user, job_user = ("" if is_own else runs_as), ""
    if not (is_own or runs_as):
        so_far = _users_so_far(running if shares_user else earlier, data)
        user, job_user = (None if separate_users else so_far) or _SEPARATE[kind]
    is_node = kind == NODE and config_of(words, token=token).is_node
    words += ["--alone"] * is_node
    words += _user_options(kind, words, job_user=job_user, runs_as=runs_as, token=token)
    text = unit(
        Service(
            kind=kind,
            command=[*layout.program(), kind, *words],
            user=user,
            environment_file=str(place.settings),
            stop_s=leaving_s,
        )
    )
    is_new = not (os.access(data, os.R_OK) and any(data.iterdir()))
    has_jobs = is_node and wants_jobs and (is_new or os.access(data / NODE_WORKER, os.F_OK))
    if show:
        output.say(text.rstrip())
        _install_own_worker(words, has_jobs=has_jobs)
        return
    _check_machine(runs_as, is_own=is_own)
    settings = _settings(place.settings, token=token, has_data=has_data)
    for needed in {MASTER_USER, JOB_USER} & {user, job_user}:
        service_users.create(needed)
    if separate_users and data.exists():
        if running:
            systemctl(place, "stop", name)
        if shares_user and data.is_symlink():
            _move_shared_data(to=data)
        service_users.give(data, user=user)
    elif running and not no_start and not keeps_jobs(running, text):
        systemctl(place, "stop", name)
    _write(file, text, mode=0o644)
    drop_in.unlink(missing_ok=True)
    _write(place.settings, settings, mode=0o600)
    _make_folder(data, user=user)
    _start(place, name, is_wanted=not no_start)
    _install_own_worker(words, has_jobs=has_jobs)
    if kind == NODE:
        config = config_of(words, token=token)
        finish(config, place=place, name=name, is_new=is_new, is_started=not no_start)


def _start(place: Place, name: str, *, is_wanted: bool) -> None:
    systemctl(place, "daemon-reload")
    if not is_wanted:
        output.say(
            f"{name} is installed; start it: {' '.join(place.systemctl)} enable --now {name}"
        )
        return
    systemctl(place, "enable", name)
    systemctl(place, "restart", name)  # also where it has run with other options
    follow = "journalctl --user -u" if place.is_own else "journalctl -u"
    output.say(f"{name} is running and enabled at boot; view its log: {follow} {name}")


def _install_own_worker(words: Sequence[str], *, has_jobs: bool) -> None:
    """Install a node's worker in the way of its master, unless the machine has another of that name."""
    if not has_jobs or "--no-jobs" in words:
        return
    context, given = click.get_current_context(), node.make_context(NODE, list(words)).params
    service = context.params["service"] and f"{context.params['service']}-worker"
    name = service or f"titan-{WORKER}"
    earlier = _first_text(place_of(name, is_own=context.params["is_own"]).units / f"{name}.service")
    if earlier and "--beside" not in earlier:
        output.say(f"{name} stays as it is")
        return
    options = ["--beside", str(given["data"]), "--masters", given["peers"]]
    options += worker_options(given)
    os.environ.pop(_TOKEN, None)  # the master's
    own = {"kind": WORKER, "service": service, "options": tuple(options)}
    context.invoke(install, **context.params | own)


def _user_options(
    kind: str, words: Sequence[str], *, job_user: str, runs_as: str, token: str
) -> list[str]:
    if kind != WORKER:
        return _admitting_installer(words, token=token)
    if (job_user or runs_as == "root") and "--run-as" not in words:
        return ["--run-as", job_user or runs_as]
    return []


def _admitting_installer(words: Sequence[str], *, token: str) -> list[str]:
    """A local master's owner is the service's user, so it must also admit the person who ran sudo."""
    person = os.environ.get("SUDO_UID", "0")
    if person == "0" or os.geteuid() != 0:
        return []
    return ["--allow-user", person] if config_of(words, token=token).is_local else []


def _move_shared_data(*, to: Path) -> None:
    """Replaces the link by the directory, because jobs of their own user cannot enter the master's home."""
    to.unlink()
    shutil.move(layout.SHARED_USER_DATA, to)
    shutil.rmtree(to / "environments", ignore_errors=True)  # they contain their old path


def _first_text(*files: Path) -> str:
    return next((file.read_text() for file in files if file.exists()), "")


def _packaged_unit(name: str, *, data: Path) -> str:
    """The Debian package's unit, if `data` is the directory that it uses."""
    settings = layout.settings_of(name)
    options = settings.read_text() if os.access(settings, os.R_OK) else ""
    is_its_data = data.resolve() == layout.data_of(name).resolve() or str(data) in options
    return _first_text(layout.PACKAGED_UNITS / f"{name}.service") if is_its_data else ""


def _settings(file: Path, *, token: str, has_data: bool) -> str:
    """The environment file with the new token, and without options that would override the new ones."""
    text = _first_text(file)
    for value in re.findall(rf"^[ \t]*{_OPTIONS}=({_VALUE})", text, re.MULTILINE):
        if "--data" in value and not has_data:
            raise UserError(
                f"{_OPTIONS} in {file} names a data directory: {value}", hint="repeat its --data"
            )
        if value.strip("\"' "):
            output.say(f"these options replace {_OPTIONS}={value} in {file}", err=True)
    from titan.exec.host import site

    text = _with(text, _quoted_values(site.needed_by(sys.executable)))
    return _with(text, {_OPTIONS: '""', **({_TOKEN: token} if token else {})})


def keep_site_variables(file: Path) -> None:
    """Writes this environment's paths of libraries and authorities to a service's environment file."""
    from titan.exec.host import site

    variables = site.toolchain_variables(os.environ) | site.certificates(os.environ, user=None)
    if variables:
        _write(file, _with(_first_text(file), _quoted_values(variables)), mode=0o600)


def _quoted_values(variables: Mapping[str, str]) -> dict[str, str]:
    escaped = {name: re.sub(r'["\\$`]', r"\\\g<0>", value) for name, value in variables.items()}
    return {name: f'"{value}"' for name, value in escaped.items()}


def _with(text: str, variables: Mapping[str, str]) -> str:
    for name, value in variables.items():
        text = re.sub(rf"^[ \t]*{name}={_VALUE}\n?", "", text, flags=re.MULTILINE)
        text = f"{text.rstrip()}\n{name}={value}\n".lstrip()
    return text


def _users_so_far(text: str, data: Path) -> tuple[str, str] | None:
    """The users of an earlier install, which a reinstall keeps: of the service and of its jobs."""
    if user := re.search(r"^User=(.+)$", text, re.MULTILINE):
        job_user = re.search(r"^ExecStart=.* --run-as (\S+)", text, re.MULTILINE)
        return user[1], job_user[1] if job_user else ""
    if os.access(data, os.R_OK) and any(data.iterdir()):  # started by hand so far
        return data.owner(), ""
    return None


def _checked(kind: str, typed: Sequence[str]) -> tuple[list[str], str, float]:
    """The options of the service: checked by the command that it will be, with whole paths, and without the
    token, which others could read. Then the token, and how long jobs may take to end."""
    command = _command(kind)
    shown, root = (
        "master" if kind == NODE else kind,
        click.Context(click.Command(None), info_name="titan"),
    )
    try:
        context = command.make_context(shown, list(typed), parent=root)
    except click.NoSuchOption as error:
        if (name := error.option_name) in flags_of(install):
            raise UserError(
                f"{name} must come before '{shown}'", hint=f"titan install {name} {shown} …"
            ) from None
        raise
    with context:
        given, _, _ = command.make_parser(context).parse_args(list(typed))
        words, token = [], ""
        for param in command.params:
            name = str(param.name)
            source = context.get_parameter_source(name)
            if source is ParameterSource.ENVIRONMENT:
                value = param.value_from_envvar(context)
            elif source is ParameterSource.COMMANDLINE and name in given:
                value = given[name]
            else:
                continue
            if name == "token":
                token = str(value)
            elif isinstance(param, click.Option):
                words += _written(param, value)
        wait_s = sum(float(context.params.get(each, 0)) for each in ("drain_s", "stop_s"))
    return words, token, wait_s


def _command(kind: str) -> click.Command:
    from titan.cli.servers.worker import worker

    return node if kind == NODE else worker


def _written(option: click.Option, value: Any) -> list[str]:
    flag = max(option.opts, key=len)
    if option.is_flag:
        return [flag]
    several = value if option.multiple else [value]
    if isinstance(option.type, click.Path):
        several = [Path.cwd() / each for each in several]
    return [word for each in several for word in (flag, str(each))]


def _check_machine(user: str, *, is_own: bool) -> None:
    if shutil.which("systemctl") is None or not _BOOTED.exists():
        raise UserError(
            "systemd is not running on this machine",
            hint="use --dry-run to print the command and its settings",
        )
    if is_own:
        return
    if os.geteuid() != 0:
        raise UserError(
            "installing a system service requires root",
            hint="use sudo titan install …, or install a user service: titan install --user …",
        )
    try:
        pwd.getpwnam(user or "root")
    except KeyError:
        raise UserError(f"user {user} not found", hint=f"useradd --system {user}") from None


def _write(path: Path, text: str, *, mode: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, text.encode(), durable=False, mode=mode)


def _make_folder(folder: Path, *, user: str) -> None:
    """The data directory, if it is new: it belongs to whom the service runs as."""
    if folder.exists() and any(folder.iterdir()):
        return
    folder.mkdir(parents=True, mode=0o700, exist_ok=True)
    if user:
        shutil.chown(folder, user)
