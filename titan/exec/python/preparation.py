"""From a job's declaration to its Python: the shared environment, its layer, the project and `setup`."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from titan.errors import InvalidSpec
from titan.exec.host.job_user import JobUser
from titan.exec.isolation.limits import NotPrepared
from titan.exec.isolation.sandbox import seen_at
from titan.exec.launch import command_line
from titan.exec.launch.command_line import CannotStart
from titan.exec.python import installers
from titan.exec.python.builds import Recipe
from titan.exec.python.interpreters import Interpreter, Interpreters
from titan.exec.python.layers import Layer, Layers
from titan.exec.python.project_recipe import ProjectRecipe
from titan.exec.python.provisioning import Provisioner, Target
from titan.exec.python.requirements_recipe import RequirementsRecipe
from titan.exec.python.virtualenvs import Virtualenv, Virtualenvs
from titan.project import requirements
from titan.project.environment import Declaration, find_declaration
from titan.spec import environments, namespaces
from titan.spec.model import JobSpec
from titan.wire.messages import RunAttempt

log = logging.getLogger(__name__)

_SOURCE_PATH: Final = "titan_project.pth"
_IN_SANDBOX: Final = ("HOME", "LANG", "LC_ALL", "PATH", "TZ", "TITAN_WORKER_DIR")
_CERTIFICATES: Final = ("SSL_CERT_FILE", "SSL_CERT_DIR", "NODE_EXTRA_CA_CERTS", "PIP_CERT")


def needs_environment(spec: JobSpec) -> bool:
    """Whether the worker builds an environment for the job."""
    is_declared = environments.wanted(spec.environment) or environments.is_version(spec.python)
    return bool(is_declared or spec.requirements or spec.requirements_file)


async def recipe_for(
    order: RunAttempt, cwd: Path, *, python: Interpreter, interpreters: Interpreters
) -> Recipe | None:
    """How to build the job's environment; None if it has none. Raises `CannotStart`."""
    spec, job_env = order.spec, {**order.env, **order.spec.env}
    lines, is_sandboxed = _lines(spec, cwd), spec.isolation == "sandbox"
    wanted, is_version = environments.wanted(spec.environment), environments.is_version(spec.python)
    if wanted is None and not is_version:
        if not lines:
            return None
        return RequirementsRecipe(python, lines, job_env=job_env, wheels_only=is_sandboxed)

    def read() -> ProjectRecipe:
        script = spec.file or (spec.call.path if spec.call is not None else "")
        try:
            declaration = None if wanted is None else find_declaration(cwd, wanted, script=script)
        except InvalidSpec as error:
            raise CannotStart(str(error), hint=error.hint) from None
        return ProjectRecipe(
            declaration,
            project=cwd,
            wanted=wanted or environments.EnvironmentSpec(),
            python=python,
            is_python_named=bool(spec.python) and not is_version,
            version=spec.python if is_version else "",
            lines=lines,
            settings=installers.job_settings(job_env, is_sandboxed=is_sandboxed),
            is_sandboxed=is_sandboxed,
            namespace=order.env.get(namespaces.VARIABLE, ""),
            interpreters=interpreters,
        )

    return await asyncio.to_thread(read)


async def layer_for(
    recipe: Recipe,
    target: Target,
    *,
    store: Virtualenvs,
    layers: Layers,
    interpreters: Interpreters,
    python: Interpreter,
    user: JobUser | None,
) -> tuple[Virtualenv, Layer]:
    """The environment, rebuilt if it was modified, and a layer over it. The caller releases both."""
    is_sandboxed = target.order.spec.isolation == "sandbox"
    for _ in range(2):
        shared = store.take(recipe.digest)
        if shared is None:
            target.report(f"building its environment from {recipe.source}")
            with store.remembering(recipe.digest, target.order):
                shared = await store.acquire(recipe, log=target.log)
        try:
            if shared.contents.kind != "conda":
                layer = await layers.clone(shared, is_sandboxed=is_sandboxed, user=user)
            elif not shared.is_intact():
                layer = None
            else:
                has_python = bool(shared.contents.python_version)
                own = await interpreters.ask(shared.python) if has_python else python
                layer = layers.over_conda(shared, own)
        except BaseException:
            store.release(shared)
            raise
        if layer is not None:
            return shared, layer
        log.warning("the environment %s was modified; rebuilding it", shared.root)
        store.discard(shared)
        store.release(shared)
    raise NotPrepared("other jobs keep editing the files of its Python environment in place")


async def add_project(
    recipe: Recipe,
    target: Target,
    shared: Virtualenv,
    *,
    provisioner: Provisioner,
    user: JobUser | None,
) -> None:
    """Make the project's own code importable in the attempt's layer."""
    order, cwd, layer = target.order, target.workspace.cwd, target.layer
    if not isinstance(recipe, ProjectRecipe) or recipe.declaration is None or layer is None:
        return
    if shared.contents.projects:
        if user is not None:
            user.admit(layer.root, order.attempt)
        how = {} if user is None else user.how(order.attempt)
        await provisioner.install_project(target, shared, settings=recipe.settings, how=how)
    if recipe.declaration.folder not in shared.contents.projects:
        seen = seen_at("cwd") if order.spec.isolation == "sandbox" else cwd
        _add_source_path(layer, recipe.declaration, cwd=cwd, seen=seen)


def _add_source_path(layer: Layer, declaration: Declaration, *, cwd: Path, seen: Path) -> None:
    """Make a project importable that no build backend installs. The job finds `cwd` at `seen`."""
    source = cwd / declaration.folder / "src"
    if not (source / "__init__.py").exists() and any(source.glob("*/*.py")):
        path = seen / declaration.folder / "src"
    elif declaration.is_package:
        path = seen / declaration.folder
    else:
        return
    with layer.adding() as place:
        for packages in layer.folder.glob("lib/*/site-packages"):
            file = place(f"{packages.relative_to(layer.folder)}/{_SOURCE_PATH}", False)
            file.write_bytes(os.fsencode(path) + b"\n")
            file.chmod(0o644)


def setup_variables(spec: JobSpec) -> dict[str, str]:
    """The job's variables that its `setup` gets. Those of one run or instance would defeat the cache."""
    return {name: value for name, value in spec.env.items() if not name.startswith("TITAN_")}


def setup_env(
    spec: JobSpec, *, of_helpers: Mapping[str, str], handed: tuple[str, ...], tmp: Path
) -> dict[bytes, bytes]:
    """The environment of `setup`. A sandbox gets none of the worker's credentials for indexes."""
    env = dict(of_helpers)
    if spec.isolation == "sandbox":
        env = {name: env[name] for name in (*_IN_SANDBOX, *_CERTIFICATES) if name in env}
    env |= {name: os.environ[name] for name in handed if name in os.environ}
    env |= {"TMPDIR": str(tmp), **setup_variables(spec)}
    return {os.fsencode(name): os.fsencode(value) for name, value in env.items()}


def _lines(spec: JobSpec, cwd: Path) -> tuple[str, ...]:
    """The requirements of the job, from wherever they are written."""
    lines = spec.requirements
    try:
        if spec.requirements_file:
            lines = requirements.read(command_line.inside(cwd, spec.requirements_file))
        requirements.check(lines)
        if spec.isolation == "sandbox":
            requirements.check_wheels_only(lines)
    except (ValueError, InvalidSpec) as error:
        raise CannotStart(str(error)) from None
    return lines
