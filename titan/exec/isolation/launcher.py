"""The runner's door to isolation: what must be ready before a job, how it is started, what its end was.

Owns, for each attempt between `prepare` and `forget`, its Python layer, its control group, and
the file that tells the sandbox or the container what a process list must not show. Decides nothing
about results but their cause.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from titan.exec.handover.records import IsolationRecord
from titan.exec.host import gpus
from titan.exec.host.gpu_cards import GpuCards
from titan.exec.host.job_user import JobUser, group_of
from titan.exec.isolation.capabilities import IsolationCapabilities
from titan.exec.isolation.cgroups import Cgroup
from titan.exec.isolation.container import ENGINE_FAILED, Engine, leads_engine, open_to_all
from titan.exec.isolation.exit_causes import ExitCause, engine_words, killed_in_container
from titan.exec.isolation.limits import Limits, NotPrepared, limits_of, rlimits_of
from titan.exec.isolation.sandbox import TMP, Sandbox, seen_at
from titan.exec.launch import command_line as drivers
from titan.exec.launch import env_vars as environment
from titan.exec.launch import script_remarks
from titan.exec.log_fields import about
from titan.exec.python import interpreters as pythons
from titan.exec.python import preparation
from titan.exec.python.builds import JobLog, public_text
from titan.exec.python.interpreters import Interpreter, Interpreters
from titan.exec.python.layers import Layer, Layers
from titan.exec.python.layouts import alias_of_source
from titan.exec.python.provisioning import Provisioner, Target
from titan.exec.python.virtualenvs import Virtualenv, Virtualenvs
from titan.exec.volumes.mounts import Mount
from titan.exec.warden.helpers import HelperPrograms
from titan.exec.workspaces.workspace import Workspace
from titan.ids import AttemptId
from titan.limits import MIB, PROJECT_BUILDS_MAX
from titan.spec import namespaces
from titan.spec.environments import is_version
from titan.spec.isolation import needs_provisioning
from titan.spec.model import JobSpec
from titan.wire.messages import RunAttempt

log = logging.getLogger(__name__)

_REMOVE_TRIES: Final = 100
_REMOVE_PAUSE_S: Final = 0.05  # five seconds in all, for processes that are being reaped
_KILLED: Final = 128 + 9
_CONTAINER_PYTHON: Final = "python3"
_CONTAINER_SHELL: Final = b"sh"
_DEVICE_NAMES: Final = tuple(os.fsencode(name) for name in (gpus.CUDA, gpus.CUDA_ORDER, *gpus.AMD))
_CONTAINER_NAMES: Final = (b"TMPDIR", b"PYTHONUNBUFFERED", b"LANG", *_DEVICE_NAMES)
_PROBE_SUFFIX: Final = ".probe"
_PLAIN: Final[dict[str, Any]] = {}
_SCRIPT: Final[dict[str, Any]] = {"is_script": True}


@dataclass(frozen=True, slots=True)
class Launch:
    """How to start the job's process."""

    argv: list[bytes]
    env: Mapping[bytes, bytes]
    how: dict[str, Any]
    command_at: int = 0  # where in `argv` the job's own command begins


@dataclass(slots=True)
class _Ground:
    """What one attempt stands on."""

    limits: Limits
    python: Interpreter | None = None
    environment: Virtualenv | None = None
    cgroup: Cgroup | None = None
    told: Path | None = None  # the file for the sandbox or the engine
    in_memory: dict[str, int] = field(default_factory=dict)  # instead, where secrets are in it
    is_container: bool = False
    has_started: bool = False  # its container is known to run


@dataclass(frozen=True, kw_only=True, slots=True)
class Isolation:
    """What `IsolationLauncher` are opened with, once there is something to run helpers by."""

    private: Path  # a folder that no job can read
    environments: Path
    techniques: IsolationCapabilities
    env: Mapping[str, str]  # of helpers
    environments_max: int
    build_timeout_s: float
    handed: tuple[str, ...]  # variables of the worker that jobs get: for no file either
    cards: GpuCards
    mounts_of: Callable[[AttemptId], Sequence[Mount]]
    has_left: (
        Path  # a file that exists once containers were started: an earlier life may have left some
    )
    kept: frozenset[AttemptId] = frozenset()  # adopted attempts
    kept_layers: frozenset[str] = frozenset()

    def open(self, tools: HelperPrograms, *, python: str) -> IsolationLauncher:
        """The fences of a worker whose own interpreter is `python`."""
        if self.techniques.engine is not None:
            self.techniques.engine.use(tools, must_sweep=self.has_left.exists(), kept=self.kept)
        own, on_path = pythons.discover(python, env=self.env, user=tools.user)
        layers = Layers(
            self.environments.with_name("layers"),
            on_path=on_path,
            search=self.env.get("PATH", os.defpath),
            user=tools.user,
            kept=self.kept_layers,
        )
        store = functools.partial(
            Virtualenvs, tools=tools, env=self.env, build_s=self.build_timeout_s
        )
        environments = store(
            self.environments, count_max=self.environments_max, on_removed=layers.drop_clones
        )
        projects = store(
            self.private / "projects", count_max=PROJECT_BUILDS_MAX, on_removed=lambda _: None
        )
        return IsolationLauncher(
            self.private / "told",
            isolation=self,
            pythons=Interpreters(tools, env=self.env),
            environments=environments,
            provisioner=Provisioner(
                setups=environments, projects=projects, scratch=self.private / "setups"
            ),
            layers=layers,
            python=own,
            user=tools.user,
        )


class IsolationLauncher:
    """See the module."""

    def __init__(
        self,
        folder: Path,
        *,
        isolation: Isolation,
        pythons: Interpreters,
        environments: Virtualenvs,
        provisioner: Provisioner,
        layers: Layers,
        python: Interpreter,
        user: JobUser | None,
    ) -> None:
        self._folder = folder
        self._has = isolation.techniques
        self._has_left = isolation.has_left
        self._handed = isolation.handed
        self._cards = isolation.cards
        self._mounts_of = isolation.mounts_of
        self._pythons = pythons
        self.environments = environments
        self._provisioner = provisioner
        self._helper_env = isolation.env
        self.building: dict[AttemptId, str] = {}  # what attempts wait for before they start
        self._layers = layers
        self._layer_of: dict[AttemptId, Layer] = {}
        self._user = user
        self._python = python  # the worker's own, for jobs that name none
        self._search = isolation.env.get("PATH", os.defpath)
        self._grounds: dict[AttemptId, _Ground] = {}
        self._removals: set[asyncio.Task[None]] = set()
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        for left in folder.iterdir():
            if left.name not in map(str, isolation.kept):  # an engine may not have read it yet
                left.unlink()

    # --- before -------------------------------------------------------------------------------

    @staticmethod
    def takes_time(spec: JobSpec) -> bool:
        """Whether something must be looked for or made before the job can start."""
        return bool(
            spec.isolation != "process"
            or spec.python
            or preparation.needs_environment(spec)
            or needs_provisioning(spec)
        )

    def user_of(self, spec: JobSpec) -> JobUser | None:
        """The host user of the job's process; None for the worker's, who also runs the engine."""
        if spec.isolation == "sandbox":
            return self._sandbox().user
        return self._user if spec.isolation == "process" else None

    def has_image_user(self, spec: JobSpec) -> bool:
        """Whether the job runs as a user that its image names. Known after `prepare`."""
        return spec.isolation == "container" and self._engine().has_user(spec.image)

    def _group(self, order: RunAttempt) -> int | None:
        return None if self._user is None else group_of(order.attempt)

    async def prepare(
        self,
        order: RunAttempt,
        workspace: Workspace,
        *,
        log_to: Path,
        attempt: AttemptId | None = None,
    ) -> None:
        """Have everything that the job needs. Raises `CannotStart`, `NotPrepared`.

        `attempt`: the one that waits, if `order` stands for a function process.
        """
        spec, waiting = order.spec, attempt or order.attempt
        ground = self._grounds[order.attempt] = _Ground(limits_of(spec))
        if spec.isolation == "container":
            await self._engine().ensure(spec.image, log_to=log_to)
            if self._engine().has_user(spec.image):
                await asyncio.to_thread(open_to_all, workspace, group=self._group(order))
            return
        if spec.isolation == "sandbox":
            self._sandbox()
        user = self.user_of(spec)
        target = Target(
            order=order,
            workspace=workspace,
            log=JobLog(log_to, is_marked=spec.tells_stderr),
            layer=None,
            hand_over=lambda: user.hand_over(workspace, order.attempt) if user else None,
            report=lambda text: self.building.update({waiting: public_text(text)}),
        )
        try:
            await self._prepare_python(target, ground)
            if spec.setup is not None and spec.setup.run:
                await self._set_up(target, ground)
        finally:
            self.building.pop(waiting, None)

    async def _prepare_python(self, target: Target, ground: _Ground) -> None:
        order, spec, cwd = target.order, target.order.spec, target.workspace.cwd
        is_sandboxed, user = spec.isolation == "sandbox", self.user_of(spec)
        if not (spec.python or is_sandboxed or preparation.needs_environment(spec)):
            return
        path = self._python.path
        if spec.python and not is_version(spec.python):
            path = pythons.find(spec.python, search=self._search)
            if is_sandboxed:
                self._sandbox().check_interpreter(Path(path))
        python = ground.python = await self._pythons.ask(path)
        recipe = await preparation.recipe_for(order, cwd, python=python, interpreters=self._pythons)
        if recipe is None:
            return
        shared, layer = await preparation.layer_for(
            recipe,
            target,
            store=self.environments,
            layers=self._layers,
            interpreters=self._pythons,
            python=python,
            user=user,
        )
        ground.environment, self._layer_of[order.attempt] = shared, layer
        await preparation.add_project(
            recipe, replace(target, layer=layer), shared, provisioner=self._provisioner, user=user
        )

    async def _set_up(self, target: Target, ground: _Ground) -> None:
        """`setup` runs as the job will: in its folder, layer and sandbox, and as its user."""
        order, spec, workspace = target.order, target.order.spec, target.workspace
        assert spec.setup is not None
        if self.user_of(spec) is not None:
            await asyncio.to_thread(target.hand_over)
        env = preparation.setup_env(
            spec, of_helpers=self._helper_env, handed=self._handed, tmp=workspace.tmp
        )
        step = JobSpec(id=spec.id, shell=os.fsencode(spec.setup.run), strict=True)
        launch = self.probe(order, workspace, probe=step, env=env)
        await self._provisioner.set_up(
            replace(target, layer=self._layer_of.get(order.attempt)),
            (launch.argv, launch.env, launch.how),
            context=(
                (order.env.get(namespaces.VARIABLE), spec.isolation, spec.network, spec.python),
                (ground.environment and ground.environment.digest),
                preparation.setup_variables(spec),
            ),
        )

    def launch(self, order: RunAttempt, workspace: Workspace, *, env: dict[bytes, bytes]) -> Launch:
        """The command and its limits. Raises `CannotStart`, `NotPrepared`, `OSError`."""
        spec = order.spec
        if spec.isolation != "container":
            script_remarks.watch(spec, env, cwd=workspace.cwd)
        if order.attempt not in self._grounds and not (spec.limits or spec.resources):
            python = self.interpreter(order, workspace, env)
            argv = drivers.command(spec, cwd=workspace.cwd, env=env, python=python)
            is_script = drivers.is_script(spec, argv, python=python)
            return Launch(argv, env, _SCRIPT if is_script else _PLAIN)
        ground = self._grounds.setdefault(order.attempt, _Ground(limits_of(spec)))
        if spec.isolation == "container":
            return self._in_container(order, workspace, ground, env=env)
        python = self.interpreter(order, workspace, env)
        if spec.isolation == "sandbox":
            return self._in_sandbox(order, workspace, ground, python=python, env=env)
        argv = drivers.command(spec, cwd=workspace.cwd, env=env, python=python)
        how = self._confine(order.attempt, ground)
        has_project = self._layer_of[order.attempt].has_project  # a fork would not load it
        if drivers.is_script(spec, argv, python=python) and not has_project:
            how["is_script"] = True
        return Launch(argv, env, how)

    def interpreter(self, order: RunAttempt, workspace: Workspace, env: dict[bytes, bytes]) -> str:
        """The Python of the job's layer; points `env` at the layer. Raises `OSError`."""
        spec, python, is_activated = order.spec, self._python, False
        ground = self._grounds.get(order.attempt)
        if spec.python and ground and ground.python and ground.environment is None:
            python = ground.python
            is_activated = _activate(spec, python, env)
        layer = self._layer_of.get(order.attempt)
        if layer is None:
            if spec.isolation == "sandbox":
                return python.path  # mounted read-only
            layer = self._layer_of[order.attempt] = self._layers.overlay(
                python, is_activated=is_activated, env=env, cwd=workspace.cwd
            )
        if (user := self.user_of(spec)) is not None:
            user.admit(layer.root, order.attempt)
        layer.activate(env)
        return layer.python

    def has_installs(self, attempt: AttemptId) -> bool:
        """Whether it has installed or removed a Python package."""
        layer = self._layer_of.get(attempt)
        return layer is not None and layer.has_installs()

    async def evict_environment(self) -> bool:
        """Delete one idle environment to free disk space. Returns whether there was one."""
        found = await self.environments.evict()
        await self._layers.wait_removed()
        return found

    def probe(
        self, order: RunAttempt, workspace: Workspace, *, probe: JobSpec, env: dict[bytes, bytes]
    ) -> Launch:
        """The command and environment of a program that looks after a running job from where that is.

        Raises `CannotStart`, `NotPrepared`, `OSError`.
        """
        spec = order.spec
        if spec.isolation == "container":
            inner = drivers.command_elsewhere(
                probe,
                cwd=workspace.cwd,
                seen=seen_at("cwd"),
                python=_CONTAINER_PYTHON,
                shell=_CONTAINER_SHELL,
            )
            own = {
                os.fsencode(name): os.fsencode(value) for name, value in self._engine().env.items()
            }
            return Launch(self._engine().inside(order.attempt, inner), own, _PLAIN)
        user = self.user_of(spec)
        how = {} if user is None else user.how(order.attempt)
        python = self.interpreter(order, workspace, env)
        if spec.isolation != "sandbox":
            argv = drivers.command(probe, cwd=workspace.cwd, env=env, python=python)
            return Launch(argv, env, how)
        if user is not None and not user.was_given(workspace, order.attempt):
            how = {}  # adopted from a worker process that ran sandboxes as root
        ground = self._grounds[order.attempt]
        told = self._file_for(order, ground, suffix=_PROBE_SUFFIX)
        inner = self._sandboxed(
            order, workspace, ground, python=python, env=env, what=probe, told=told
        )
        return Launch(inner, _marks(env), how | {"extra": os.fsencode(told)})

    def beside(self, order: RunAttempt, workspace: Workspace, *, env: dict[bytes, bytes]) -> Launch:
        """The environment, user and limits of another process of a running job.

        `argv` is empty but for a container, where it is the engine's command up to the container's name.
        """
        spec, ground = order.spec, self._grounds.get(order.attempt)
        if spec.isolation == "container":
            own = {
                os.fsencode(name): os.fsencode(text) for name, text in self._engine().env.items()
            }
            return Launch(self._engine().inside(order.attempt, ()), own, {})
        self.interpreter(order, workspace, env)
        how: dict[str, Any] = {}
        user = self.user_of(spec)
        if user and (spec.isolation == "process" or user.was_given(workspace, order.attempt)):
            how = user.how(order.attempt)
        if ground is not None:
            has_cgroup = self._has.cgroups.has("memory")
            how["rlimits"] = list(rlimits_of(ground.limits, has_memory_cgroup=has_cgroup))
            how["doors"] = [] if ground.cgroup is None else ground.cgroup.doors
        return Launch([], _inside(spec, env) if spec.isolation == "sandbox" else env, how)

    async def is_container_running(self, attempt: AttemptId) -> bool:
        """Whether commands can be run in the attempt's container yet."""
        ground = self._grounds[attempt]
        ground.has_started = ground.has_started or await self._engine().is_running(attempt)
        return ground.has_started

    def output_bytes_max(self, attempt: AttemptId) -> int | None:
        """How much the job may print, when its declaration says so."""
        ground = self._grounds.get(attempt)
        return ground.limits.output_mb * MIB or None if ground is not None else None

    def confine(self, order: RunAttempt) -> dict[str, Any]:
        """What the warden needs to put a function process under the order's limits."""
        limits = limits_of(order.spec)
        if not any(limits):
            return {}
        return self._confine(
            order.attempt, self._grounds.setdefault(order.attempt, _Ground(limits))
        )

    def _confine(self, attempt: AttemptId, ground: _Ground) -> dict[str, Any]:
        limits = ground.limits
        how: dict[str, Any] = {}
        rlimits = rlimits_of(limits, has_memory_cgroup=self._has.cgroups.has("memory"))
        if rlimits:
            how["rlimits"] = list(rlimits)
        if limits.wants_cgroup:
            ground.cgroup = self._has.cgroups.make(str(attempt), limits)
        if ground.cgroup is not None:
            how["doors"] = ground.cgroup.doors
        return how

    def _in_sandbox(
        self,
        order: RunAttempt,
        workspace: Workspace,
        ground: _Ground,
        *,
        python: str,
        env: dict[bytes, bytes],
    ) -> Launch:
        told = self._file_for(order, ground)
        ground.told = self._folder / str(order.attempt)
        command = self._sandboxed(
            order, workspace, ground, python=python, env=env, what=order.spec, told=told
        )
        how = self._confine(order.attempt, ground)
        how.update(reach="inside", extra=os.fsencode(told))
        return Launch(command, _marks(env), how, command.index(b"--") + 1)

    def _file_for(self, order: RunAttempt, ground: _Ground, *, suffix: str = "") -> Path:
        """Where the sandbox is told the job's environment: nothing on the disk when that has secrets."""
        if not (order.secrets or self._handed):
            return self._folder / f"{order.attempt}{suffix}"
        if suffix not in ground.in_memory:
            ground.in_memory[suffix] = os.memfd_create("sandbox")
        return Path(f"/proc/{os.getpid()}/fd/{ground.in_memory[suffix]}")

    def _sandboxed(
        self,
        order: RunAttempt,
        workspace: Workspace,
        ground: _Ground,
        *,
        python: str,
        env: dict[bytes, bytes],
        what: JobSpec,
        told: Path,
    ) -> list[bytes]:
        """The command that runs `what` as the order's job sees the machine. Writes `told`."""
        binds = [] if ground.python is None else list(ground.python.prefixes)
        writable, aliases = [], []
        if ground.environment is not None:
            binds += [ground.environment.folder, *map(Path, ground.environment.contents.prefixes)]
            writable.append(self._layer_of[order.attempt].folder)
            aliases.append((ground.environment.folder, alias_of_source(writable[0])))
        path = self._sandbox().search(env.get(b"PATH", b""), [*binds, *writable])
        found_by = {**env, b"PATH": path}
        argv = drivers.command(what, cwd=workspace.cwd, env=found_by, python=python)
        return self._sandbox().command(
            argv,
            arguments=told,
            workspace=workspace,
            env=_inside(order.spec, env),
            binds=binds,
            writable=writable,
            aliases=aliases,
            volumes=self._mounts_of(order.attempt),
            has_network=bool(order.spec.network),
            has_gpus=bool(self._cards.of(order.attempt)),
            cards=[card.node for card in self._cards.devices(order.attempt)],
        )

    def _in_container(
        self, order: RunAttempt, workspace: Workspace, ground: _Ground, *, env: dict[bytes, bytes]
    ) -> Launch:
        spec, engine = order.spec, self._engine()
        declared = {os.fsencode(name) for name in (*order.env, *spec.env, *spec.secrets)}
        # A variable by which the engine itself is led is no secret: it may stand in the file.
        handed = {os.fsencode(name) for name in self._handed} - declared
        inner = {
            name: value
            for name, value in _inside(spec, env).items()
            if name in declared | handed or name.startswith(b"TITAN_") or name in _CONTAINER_NAMES
        }
        private = {name for name in handed if not leads_engine(name)}
        secret = {name: inner[name] for name in (*map(os.fsencode, spec.secrets), *private)}
        ground.told = self._folder / str(order.attempt)
        ground.is_container = True
        self._has_left.touch()
        argv = drivers.command_elsewhere(
            spec,
            cwd=workspace.cwd,
            seen=seen_at("cwd"),
            python=spec.python or _CONTAINER_PYTHON,
            shell=_CONTAINER_SHELL,
        )
        command = engine.command(
            argv,
            attempt=order.attempt,
            image=spec.image,
            workspace=workspace,
            env_file=ground.told,
            env={name: value for name, value in inner.items() if name not in secret},
            passed=secret,
            has_network=bool(spec.network),
            limits=ground.limits,
            group=self._group(order),
            port=order.port,
            volumes=self._mounts_of(order.attempt),
            cards=self._cards.devices(order.attempt),
        )
        own = {os.fsencode(name): os.fsencode(value) for name, value in engine.env.items()}
        outer = {**own, **_marks(env), **secret}
        return Launch(command, outer, {"reach": "main"}, len(command) - len(argv))

    def _sandbox(self) -> Sandbox:
        if self._has.sandbox is None:
            raise NotPrepared(f"no sandbox on this worker: {self._has.missing.get('sandbox', '')}")
        return self._has.sandbox

    def _engine(self) -> Engine:
        if self._has.engine is None:
            why = self._has.missing.get("container", "")
            raise NotPrepared(f"no containers on this worker: {why}")
        return self._has.engine

    # --- across a restart ---------------------------------------------------------------------

    def record(self, key: AttemptId) -> IsolationRecord:
        """What `adopt` needs."""
        ground, layer = self._grounds.get(key) or _Ground(Limits()), self._layer_of.get(key)
        python = ground.python or Interpreter("")
        return IsolationRecord(
            python=os.fsencode(python.path),
            prefixes=tuple(map(os.fsencode, python.prefixes)),
            environment="" if ground.environment is None else ground.environment.digest,
            layer=None if layer is None else layer.record(),
        )

    def adopt(self, key: AttemptId, spec: JobSpec, record: IsolationRecord) -> None:
        """Take over the Python layer, cgroup or container of a running process."""
        if record.layer is not None:
            self._layer_of[key] = self._layers.adopt(record.layer)
        ground = self._grounds[key] = _Ground(limits_of(spec), told=self._folder / str(key))
        ground.environment = self.environments.adopt(record.environment)
        if record.python:
            prefixes = tuple(Path(os.fsdecode(one)) for one in record.prefixes)
            ground.python = Interpreter(os.fsdecode(record.python), "", prefixes)
        if spec.isolation == "container":
            ground.is_container = self._has.engine is not None
        elif ground.limits.wants_cgroup:
            try:
                ground.cgroup = self._has.cgroups.make(str(key), ground.limits)
            except OSError as error:
                log.warning("cannot restore the limits of attempt %d: %s", key, error)

    # --- after --------------------------------------------------------------------------------

    def farewell(self) -> tuple[list[bytes], dict[bytes, bytes]]:
        """What removes the containers of this worker when it cannot do so any more."""
        return self._engine().farewell(), self._engine().farewell_env()

    def needs_look(self, attempt: AttemptId) -> bool:
        """Whether the end has to be looked into by `look` before it is told."""
        ground = self._grounds.get(attempt)
        return ground is not None and ground.is_container

    async def look(
        self, attempt: AttemptId, *, exit_code: int, was_killed: bool, log_file: Path | None
    ) -> ExitCause:
        """Clean up after a container; what its end was."""
        ground, engine = self._grounds[attempt], self._engine()
        verdict = ExitCause()
        try:
            if ground.limits.memory_mb and exit_code == _KILLED and not was_killed:
                is_told = await engine.was_out_of_memory(attempt)
                verdict = killed_in_container(ground.limits.memory_mb, is_told=is_told)
            elif exit_code == ENGINE_FAILED and log_file is not None:
                verdict = engine_words(log_file)
            if ground.limits.memory_mb or was_killed or exit_code >= ENGINE_FAILED:
                await engine.remove(engine.name_of(attempt))
        except NotPrepared as error:
            log.warning(
                "cannot clean up after attempt %d: %s", attempt, error, extra=about(attempt)
            )
        return verdict

    def used(self, attempt: AttemptId, *, cpu_us: int, memory_mb: int) -> tuple[int, int]:
        """Processor time and memory of the attempt, whose main process used what is given: its control
        group has counted all of them. A container is another program's child, and nobody tells."""
        ground = self._grounds.get(attempt)
        if ground is None:
            return cpu_us, memory_mb
        if ground.is_container:
            return 0, 0
        if ground.cgroup is None:
            return cpu_us, memory_mb
        return ground.cgroup.cpu_us() or cpu_us, max(ground.cgroup.needed_mb(), memory_mb)

    def verdict(self, attempt: AttemptId, *, exit_code: int) -> ExitCause:
        """What the end of a process was, as its control group tells it."""
        ground = self._grounds.get(attempt)
        if ground is None or ground.cgroup is None or not exit_code:
            return ExitCause()
        if not ground.limits.memory_mb or not ground.cgroup.oom_kills():
            return ExitCause()
        peak = ground.cgroup.peak_mb()
        known = f"; peak usage was {peak} MiB" if peak else ""
        return ExitCause("out_of_memory", f"its limit is {ground.limits.memory_mb} MiB{known}")

    def forget(self, attempt: AttemptId) -> None:
        """The attempt is over: let go of what it had."""
        if (layer := self._layer_of.pop(attempt, None)) is not None:
            self._layers.give_back(layer)
        ground = self._grounds.pop(attempt, None)
        if ground is None:
            return
        if ground.environment is not None:
            self.environments.release(ground.environment)
        if ground.told is not None:
            ground.told.unlink(missing_ok=True)
            ground.told.with_name(ground.told.name + _PROBE_SUFFIX).unlink(missing_ok=True)
        for fd in ground.in_memory.values():
            os.close(fd)
        if ground.cgroup is not None and not ground.cgroup.remove():
            task = asyncio.create_task(
                _remove(ground.cgroup), name=f"remove control group of attempt {attempt}"
            )
            self._removals.add(task)
            task.add_done_callback(self._removals.discard)

    async def close(self, *, is_handed_over: bool = False) -> None:
        """Stop preparing; every process of a job is gone already, or was handed over."""
        await self._provisioner.close()
        await self.environments.close()
        await self._layers.wait_removed()
        if self._has.engine is not None:
            await self._has.engine.close()
        await asyncio.gather(*self._removals, return_exceptions=True)
        cgroups = self._has.cgroups
        await asyncio.to_thread(cgroups.admit_successor if is_handed_over else cgroups.close)


def _activate(spec: JobSpec, python: Interpreter, env: dict[bytes, bytes]) -> bool:
    """Put the environment that the job names first in its PATH. Returns whether it names one."""
    folder = Path(python.path).parent.parent
    if (folder / "pyvenv.cfg").exists():
        env[b"VIRTUAL_ENV"] = os.fsencode(folder)
    elif (folder / "conda-meta").is_dir():
        env[b"CONDA_PREFIX"] = os.fsencode(folder)
    elif Path(spec.python) != folder:
        return False  # an interpreter by itself; those beside it were not asked for
    env[b"PATH"] = os.fsencode(folder / "bin") + b":" + env.get(b"PATH", b"")
    return True


def _inside(spec: JobSpec, env: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """The environment with the paths that are true inside."""
    moved = {
        b"TMPDIR": os.fsencode(TMP),
        os.fsencode(environment.OUTPUT_FILE_NAME): os.fsencode(seen_at("output")),
        os.fsencode(environment.CHECKPOINT_DIR_NAME): os.fsencode(seen_at("checkpoint")),
    }
    if "HOME" not in spec.env:
        moved[b"HOME"] = os.fsencode(seen_at("cwd"))
    if "TMPDIR" in spec.env:
        del moved[b"TMPDIR"]
    return {**env, **moved}


def _marks(env: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """By which the warden and a later life of the worker know what runs outside for the job."""
    return {name: env[name] for name in (b"TITAN_ATTEMPT", b"TITAN_WORKER_DIR") if name in env}


async def _remove(cgroup: Cgroup) -> None:
    for _ in range(_REMOVE_TRIES):
        cgroup.kill()
        await asyncio.sleep(_REMOVE_PAUSE_S)
        with contextlib.suppress(OSError):
            if cgroup.remove():
                return
