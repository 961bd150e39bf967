"""Installing a lock file with the tool that wrote it, from the site's mirror where there is one.

`locks.py` has the options of each tool.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from titan.exec.python import installers, locks
from titan.exec.python.build_folder import BuildFolder
from titan.exec.python.builds import BuildFailed
from titan.exec.python.second_indexes import STRATEGY
from titan.exec.python.toolbox import Toolbox
from titan.exec.python.wheel_installs import only_wheels
from titan.exec.warden.helpers import HelperFailed
from titan.project import requirements
from titan.project.environment import (
    ABOVE,
    LOCK_ABOVE,
    Declaration,
)


async def sync(folder: BuildFolder, *words: str, lock: str) -> None:
    """`uv sync`, which updates a stale lock in the build's copy unless the job forbids that."""
    before = folder.read(folder.copy / lock)
    await folder.sync(*folder.lock_mode, *words)
    if folder.read(folder.copy / lock) != before:
        folder.notes.append(
            f"{lock} is stale and was updated for this job; run `uv lock`, "
            "or set UV_LOCKED=1 to fail instead"
        )


async def with_uv(folder: BuildFolder, declaration: Declaration) -> None:
    """Install `uv.lock`."""
    mirror = "" if folder.has_own_index else installers.mirror_of(folder.env)
    if not mirror or not (names := locks.from_pypi(declaration)):
        if mirror:  # for the build backends
            folder.env.setdefault("UV_DEFAULT_INDEX", mirror)
        await sync(folder, *locks.uv_selection(folder.wanted), lock=declaration.file)
        return
    # To uv, a lock of another index is stale. The mirror still supplies the build backends.
    others = f"{folder.env.get('UV_EXTRA_INDEX_URL', '')} {mirror}".strip()
    env = folder.env | {"UV_DEFAULT_INDEX": locks.PYPI, "UV_EXTRA_INDEX_URL": others}
    env.pop("UV_INDEX_URL", None)
    try:
        if folder.lock_mode != ["--frozen"]:
            await folder.uv("lock", "--locked", "--python", folder.python, env=env)
    except BuildFailed:
        if folder.lock_mode:
            raise
        folder.env.setdefault("UV_DEFAULT_INDEX", mirror)
        await sync(folder, *locks.uv_selection(folder.wanted), lock=declaration.file)
        return
    file = folder.scratch / "locked.txt"
    export = (
        "export",
        "--frozen",
        "--quiet",
        "--python",
        folder.python,
        "--output-file",
        str(file),
    )
    await _from_mirror(
        folder,
        [folder.program, *export, *locks.uv_selection(folder.wanted)],
        file,
        names,
        folder.env,
    )
    folder.env.setdefault("UV_DEFAULT_INDEX", mirror)
    await folder.sync("--frozen", *locks.uv_selection(folder.wanted))


async def from_above(folder: BuildFolder, declaration: Declaration) -> None:
    """The locked dependencies of a member that was uploaded alone.

    Without the other members, uv cannot check the lock. The member is therefore resolved afterwards,
    which keeps these versions wherever they fit, as `uv sync` does.
    """
    file = folder.scratch / "locked.txt"
    selection = ["--frozen", "--directory", str(folder.copy / ABOVE)]
    selection += locks.member_selection(declaration, folder.wanted)
    export = ["export", "--quiet", "--no-emit-local", "--python", folder.python, *selection]
    export += ["--output-file", str(file)]
    lock = replace(declaration, kind="uv", file=LOCK_ABOVE)
    try:
        if folder.is_sandboxed:
            await folder.uv(*export, "--offline", "--no-cache")
            lines = only_wheels(list(requirements.lines_of(folder.read(file).decode())))
            await folder.pip("--no-deps", "-r", folder.file_of(lines))
        else:
            if installers.mirror_of(folder.env) and (names := locks.from_pypi(lock)):
                await _from_mirror(folder, [folder.program, *export], file, names, folder.env)
            await folder.sync("--no-install-local", *selection)
    except BuildFailed as error:  # not after a network error: the fallback would stay in the cache
        if folder.lock_mode:
            raise
        reason = str(error).removeprefix(f"{folder.failure}: ")
        folder.notes.append(
            f"not used: the workspace's uv.lock, which could not be installed: {reason}"
        )


async def _from_mirror(
    folder: BuildFolder, export: Sequence[str], file: Path, names: set[str], env: Mapping[str, str]
) -> None:
    """Install locked packages from the site's indexes. The lock's tool then adds the rest."""
    try:
        await folder.builder.run(export, env=env, cwd=folder.cwd, failure=folder.failure)
        lines = locks.for_mirror(requirements.lines_of(folder.read(file).decode()), names)
        env = installers.with_pip_indexes(folder.env) | {STRATEGY: "unsafe-first-match"}
        options = [
            "--no-deps",
            "--require-hashes",
            "--compile-bytecode",
            *installers.index_options(env),
        ]
        words = (
            "pip",
            "install",
            "--python",
            folder.python,
            *options,
            "-r",
            folder.file_of(lines),
        )
        await folder.uv(*words, env=env, in_project=False)
    except (BuildFailed, HelperFailed):
        folder.builder.say(
            "the worker's index did not supply the locked packages; using the lock's own"
        )


def _tool_env(folder: BuildFolder, prefix: str) -> dict[str, str]:
    """The variables of Poetry or PDM."""
    env = folder.env | {"VIRTUAL_ENV": str(folder.venv)}
    if folder.builder.user is not None:
        env["HOME"] = str(folder.scratch)
    if folder.settings.is_private:
        env[f"{prefix}_CACHE_DIR"] = str(folder.scratch / "cache")
    return env


async def with_poetry(folder: BuildFolder, declaration: Declaration, *, toolbox: Toolbox) -> None:
    """Install the dependencies, without the project."""
    env = _tool_env(folder, "POETRY")
    env |= {"POETRY_VIRTUALENVS_CREATE": "false", "POETRY_KEYRING_ENABLED": "false"}
    lines, selection = (
        locks.poetry_requirements(declaration),
        locks.poetry_selection(declaration, folder.wanted),
    )
    async with toolbox.program("poetry", lines=lines, builder=folder.builder) as path:
        poetry = [path, "--no-interaction", "--no-ansi"]
        has_mirror = installers.mirror_of(env) or installers.index_options(env)
        if (mirror := installers.mirror_of(env)) and locks.poetry_would_ask_pypi(declaration):
            name = f"mirror-{hashlib.sha256(mirror.encode()).hexdigest()[:8]}"  # it caches by name
            add = [*poetry, "source", "add", "--priority=primary", name, mirror]
            await folder.builder.run(add, env=env, cwd=folder.cwd, failure=folder.failure)
        elif has_mirror and (names := locks.from_pypi(declaration)):
            file = folder.scratch / "locked.txt"
            export = [*poetry, "export", "--output", str(file), *selection]
            await _from_mirror(folder, export, file, names, env)
        argv = [*poetry, "install", "--no-root", "--compile", *selection]
        await folder.builder.run(argv, env=env, cwd=folder.cwd, failure=folder.failure)


async def with_pdm(folder: BuildFolder, declaration: Declaration, *, toolbox: Toolbox) -> None:
    """Install the dependencies, without the project."""
    env = _tool_env(folder, "PDM") | {"PDM_PYTHON": folder.python, "PDM_CHECK_UPDATE": "false"}
    if mirror := installers.mirror_of(env):
        env.setdefault("PDM_PYPI_URL", mirror)
    selection = locks.pdm_selection(declaration, folder.wanted)
    async with toolbox.program("pdm", lines=locks.PDM, builder=folder.builder) as pdm:
        run = partial(folder.builder.run, env=env, cwd=folder.cwd, failure=folder.failure)
        is_current = await folder.builder.succeeds(
            [pdm, "lock", "--check", "--project", str(folder.cwd)], env=env
        )
        missing = locks.pdm_missing_groups(declaration, selection)
        if missing or not is_current:  # as `pdm install` does, keep the versions that still fit
            await run([pdm, "lock", "--update-reuse", *missing])
            if declaration.file.endswith((".lock", "pylock.toml")):
                folder.notes.append(
                    f"{declaration.file} lacks changes or groups, which were resolved here; run `pdm lock`"
                )
        await run([pdm, "install", "--check", "--frozen-lockfile", "--no-self", *selection])
    # Otherwise every job would write bytecode, and its layer could not be reused.
    compile_all = [folder.python, "-m", "compileall", "-qq", str(folder.venv / "lib")]
    await folder.builder.succeeds(compile_all, env=env)
