"""What each attempt adds to its environment: the project's own packages, and the files of `setup`.

The first attempt runs the command in its own folder. What that created is saved as a snapshot, which later
attempts on this worker copy.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import weakref
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from titan.exec.attempt_errors import CannotStart
from titan.exec.host.trees import below, remove_tree
from titan.exec.python import installers, node_installs, snapshots
from titan.exec.python.builds import Builder, Contents, JobLog
from titan.exec.python.layers import Layer
from titan.exec.python.toolbox import Toolbox
from titan.exec.python.virtualenvs import FILES, Virtualenv, Virtualenvs
from titan.exec.workspaces.workspace import Workspace, refuse_link
from titan.spec import globs
from titan.spec.environments import SetupSpec
from titan.wire.in_threads import undisturbed
from titan.wire.messages import RunAttempt

_PACKAGES: Final = "packages"  # in a project's snapshot: what goes into the layer
_SPARE: Final = "spare"  # in a setup's snapshot: the copy for the next attempt
_NAMES_SHOWN: Final = 5

Command = tuple[Sequence[bytes], Mapping[bytes, bytes], Mapping[str, Any]]  # argv, env, how


@dataclass(frozen=True, kw_only=True, slots=True)
class Target:
    """The attempt that is being prepared."""

    order: RunAttempt
    workspace: Workspace
    log: JobLog
    layer: Layer | None
    hand_over: Callable[[], None]  # gives the folder to the job's user; blocks
    report: Callable[[str], None]  # what the attempt is waiting for


@dataclass(frozen=True, kw_only=True, slots=True)
class _Capture:
    """The recipe of a snapshot. `packages`: a folder of installed packages to save as well."""

    digest: str
    source: str
    folder: Path
    paths: Sequence[str]
    origins: Sequence[str]
    packages: Path | None = None

    async def build(self, root: Path, builder: Builder) -> Contents:
        return await undisturbed(self._save, root)

    def _save(self, root: Path) -> Contents:
        root.chmod(0o700)
        (root / FILES).mkdir()
        snapshots.copy_paths(self.folder, root / FILES, self.paths)
        if self.packages is not None:
            refuse_link(self.packages)
            names = [one.name for one in self.packages.iterdir() if one.name != ".lock"]
            snapshots.copy_paths(self.packages, root / _PACKAGES, names)
        return Contents(
            kind="snapshot",
            source=self.source,
            paths=tuple(self.paths),
            relocated=tuple(snapshots.find_mentions(root, self.origins)),
            origins=tuple(self.origins),
        )


class Provisioner:
    """See the module. `setups` is the store of environments; `projects` is a store of its own, so that
    edits of a project evict no environment."""

    def __init__(
        self, *, setups: Virtualenvs, projects: Virtualenvs, scratch: Path, toolbox: Toolbox
    ) -> None:
        self._toolbox = toolbox
        self._setups, self._projects, self._scratch = setups, projects, scratch
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        self._spares: dict[Path, asyncio.Task[None]] = {}  # being copied, by their snapshot
        remove_tree(scratch)
        scratch.mkdir(parents=True)

    async def close(self) -> None:
        """Wait for the copies in progress."""
        await asyncio.gather(*self._spares.values(), return_exceptions=True)
        await self._projects.close()

    @contextlib.asynccontextmanager
    async def _running(self, target: Target, store: Virtualenvs) -> AsyncIterator[Builder]:
        log = self._scratch / f"{target.order.attempt}.log"
        try:
            async with target.log.following(log):
                yield store.builder(log)
        finally:
            log.unlink(missing_ok=True)

    # --- the project --------------------------------------------------------------------------

    async def install_project(
        self,
        target: Target,
        environment: Virtualenv,
        *,
        settings: installers.Settings,
        how: Mapping[str, Any],
    ) -> None:
        """Install the environment's local packages into the attempt's layer."""
        order, cwd, layer = target.order, target.workspace.cwd, target.layer
        assert layer is not None
        folders = environment.contents.projects
        # Most editable installs only add a path, and stay valid while the code changes.
        any_code = _digest(environment.root.name, [_top_names(cwd / name) for name in folders])
        same_bundle = _digest(any_code, order.bundle)
        digests = (any_code, same_bundle, _digest(same_bundle, _inputs_digest(order)))
        async with self._locks.setdefault(same_bundle, asyncio.Lock()):
            found = next(filter(None, map(self._projects.take, digests)), None)
            is_cached = found is not None
            if found is None:
                with self._projects.remembering(same_bundle, order):
                    found = await self._build_project(
                        target, environment.contents, digests, settings, how
                    )
        try:
            await undisturbed(_add_project, found, cwd, layer, is_cached)
            target.workspace.provide(found.contents.paths)
        finally:
            self._projects.release(found)

    async def _build_project(
        self,
        target: Target,
        contents: Contents,
        digests: Sequence[str],
        settings: installers.Settings,
        how: Mapping[str, Any],
    ) -> Virtualenv:
        cwd, layer, stage = (
            target.workspace.cwd,
            target.layer,
            target.workspace.tmp / "titan-project",
        )
        assert layer is not None
        folders = contents.projects
        target.report("installing the project")
        await undisturbed(target.hand_over)
        before = await undisturbed(snapshots.list_tree, cwd)
        argv = ["pip", "install", "--quiet", "--no-deps"]
        argv += ["--reinstall", "--python", layer.python, "--prefix", str(stage)]
        async with (
            self._running(target, self._projects) as builder,
            self._toolbox.uv(contents.required_uv, project=cwd, builder=builder) as uv,
        ):
            env = installers.with_pip_indexes(installers.uv_env(builder, settings))
            env |= {os.fsdecode(name): os.fsdecode(text) for name, text in layer.defaults.items()}
            env["PATH"] = os.fsdecode(layer.path) + env.get("PATH", "")
            argv += installers.index_options(env)
            for name, is_editable in folders.items():
                argv += ["-e", f"./{name}"] if is_editable else [f"./{name}"]
            with installers.versions_without_git(cwd / name for name in folders) as unversioned:
                if unversioned:
                    builder.say(
                        "Git history is not uploaded, so the project's version is a stand-in"
                    )
                failure = "the project could not be installed"
                await builder.run([uv, *argv], env=env, cwd=cwd, how=how, failure=failure)
        changes = await undisturbed(snapshots.changes_in, cwd, before)
        paths = changes.created + changes.modified
        capture = _Capture(
            digest=digests[await undisturbed(_dependence, stage, cwd, paths, folders)],
            source="the project",
            folder=cwd,
            paths=paths,
            origins=(str(cwd), str(layer.folder)),
            packages=stage,
        )
        found = await self._projects.acquire(capture, log=target.log)
        await asyncio.to_thread(remove_tree, stage)
        return found

    # --- setup --------------------------------------------------------------------------------

    async def set_up(self, target: Target, command: Command, *, context: object) -> None:
        """Run the job's `setup`, or restore its files. `context`: what else its result depends on."""
        order, cwd, setup = target.order, target.workspace.cwd, target.order.spec.setup
        assert setup is not None
        keys = await undisturbed(_key_files, cwd, setup)
        digest = _digest(setup.run, context, keys or (order.bundle, _inputs_digest(order)))
        lock = self._locks.setdefault(digest, asyncio.Lock())
        if lock.locked():
            target.report(f"waiting for its setup: {setup.run}")
        async with lock:
            found = self._setups.take(digest)
            if found is None:
                with self._setups.remembering(digest, order):
                    await self._run_setup(target, command, digest=digest, keys=keys)
                return
        try:
            replaces = list(keys) if keys else found.contents.paths
            if snapshots.fits(cwd, found.contents.paths, replaces=replaces):
                await self._restore(found, target)
                target.workspace.provide(found.contents.paths)
                return
            self._setups.discard(found)
        finally:
            self._setups.release(found)
        await self._run_setup(target, command, digest=digest, keys=keys)

    async def _run_setup(
        self, target: Target, command: Command, *, digest: str, keys: Mapping[str, str]
    ) -> None:
        cwd, setup = target.workspace.cwd, target.order.spec.setup
        assert setup is not None
        target.report(f"running its setup: {setup.run}")
        target.log.say(f"running setup: {setup.run}")
        await undisturbed(target.hand_over)
        before = await undisturbed(snapshots.list_tree, cwd)
        async with self._running(target, self._setups) as builder:
            argv, env, how = command
            await builder.run(argv, env=env, cwd=cwd, how=how, failure="its setup failed")
        refuse_link(cwd)
        changes = await undisturbed(snapshots.changes_in, cwd, before)
        target.workspace.provide(changes.created + changes.modified)
        # A saved copy of a file outside the key would hide later edits of it.
        edited = [name for name in changes.modified if keys and name not in keys] + changes.removed
        if edited:
            target.log.say(f"setup is not cached, because it changed {_shown(edited)}")
        elif target.layer is not None and target.layer.has_installs():
            target.log.say("setup is not cached, because it installed Python packages")
        else:
            origins = _places(target)
            paths = changes.created + changes.modified
            capture = _Capture(
                digest=digest, source=setup.run, folder=cwd, paths=paths, origins=origins
            )
            found = await self._setups.acquire(capture, log=target.log)
            target.log.say(f"setup is cached with {_shown(paths) or 'no files'}")
            self._make_spare(found)
            self._setups.release(found)

    async def _restore(self, found: Virtualenv, target: Target) -> None:
        """Move the spare copy into place, which takes no time, and start the next one."""
        mine = found.root / f"{_SPARE}-{os.urandom(6).hex()}"
        try:
            if (copying := self._spares.get(found.root)) is not None:
                await asyncio.wait((copying,))
            try:
                (found.root / _SPARE).rename(mine)
            except FileNotFoundError:
                await undisturbed(snapshots.copy_paths, found.folder, mine, found.contents.paths)
            await undisturbed(_move_in, found, mine, target.workspace.cwd, _places(target))
        finally:
            await asyncio.to_thread(remove_tree, mine)
        self._make_spare(found)

    def _make_spare(self, found: Virtualenv) -> None:
        if found.root in self._spares or (found.root / _SPARE).exists() or not found.contents.paths:
            return

        async def copy() -> None:
            partial = found.root / f"{_SPARE}.new"
            try:
                await undisturbed(remove_tree, partial)
                await undisturbed(snapshots.copy_paths, found.folder, partial, found.contents.paths)
                partial.rename(found.root / _SPARE)
            except OSError:  # the next attempt copies for itself, and reports the error
                await undisturbed(remove_tree, partial)
            finally:
                del self._spares[found.root]
                self._setups.release(found)

        found.users += 1
        self._spares[found.root] = asyncio.create_task(copy(), name=f"copy {found.root.name}")


def _places(target: Target) -> tuple[str, ...]:
    """The paths that differ between attempts."""
    layer = () if target.layer is None else (str(target.layer.root),)
    return (str(target.workspace.root), *layer)


def _move_in(found: Virtualenv, copy: Path, cwd: Path, places: Sequence[str]) -> None:
    moves = list(zip(found.contents.origins, places, strict=False))
    for name in found.contents.relocated:
        if name.startswith(f"{FILES}/"):
            snapshots.relocate(copy / name.removeprefix(f"{FILES}/"), moves)
    for name in found.contents.paths:
        path = cwd / name
        if path.is_dir() and not path.is_symlink():
            remove_tree(path)
        (copy / name).replace(path)


def _add_project(found: Virtualenv, cwd: Path, layer: Layer, is_cached: bool) -> None:
    contents, places = found.contents, (str(cwd), str(layer.folder))
    if is_cached and contents.paths:
        copy = cwd.parent / "tmp" / "titan-project"
        if not snapshots.fits(cwd, contents.paths, replaces=contents.paths):
            raise CannotStart(f"the project cannot be installed into {_shown(contents.paths)}")
        snapshots.copy_paths(found.folder, copy, contents.paths)
        _move_in(found, copy, cwd, places)
        remove_tree(copy)
    moves = list(zip(contents.origins, places, strict=True))
    with layer.adding() as place:
        start = len(str(found.root / _PACKAGES)) + 1
        for entry in below(found.root / _PACKAGES):
            name = entry.path[start:]
            path = place(name, entry.is_dir(follow_symlinks=False))
            if not entry.is_dir(follow_symlinks=False):
                snapshots.copy_paths(found.root / _PACKAGES, layer.folder, [name])
                if f"{_PACKAGES}/{name}" in contents.relocated:
                    snapshots.relocate(path, moves)


def _dependence(stage: Path, cwd: Path, paths: Sequence[str], folders: Mapping[str, bool]) -> int:
    """What an install depends on. 0: the project's metadata; 1: its code; 2: also the job's artifacts."""
    installed = [one.path for one in below(stage) if one.is_file() and one.name != ".lock"]
    built = [name for name in paths if ".egg-info" not in name]
    if built or not all(folders.values()) or any(name.endswith(".so") for name in installed):
        return 2
    is_path_only = all(
        name.endswith(".pth") or ".dist-info/" in name or name.startswith(f"{stage}/bin/")
        for name in installed
    )
    return 0 if is_path_only and all(_is_static(cwd / name) for name in folders) else 1


def _is_static(folder: Path) -> bool:
    """Whether `pyproject.toml` alone decides the metadata and the scripts."""
    if (folder / "setup.py").exists() or (folder / "setup.cfg").exists():
        return False
    text = (folder / "pyproject.toml").read_bytes()
    return not any(word in text for word in (b"dynamic", b"script-files", b"shared-", b"hooks"))


def _top_names(folder: Path) -> list[str]:
    """What backends look at to find packages."""
    found = (one for pattern in ("*/__init__.py", "src/*") for one in folder.glob(pattern))
    return sorted(str(one.relative_to(folder)) for one in found)


def _key_files(cwd: Path, setup: SetupSpec) -> dict[str, str]:
    """The digest of each file that the setup depends on; empty if that is the whole project.

    Raises `CannotStart` for a pattern without a match.
    """
    keyed: list[str] = []
    real = cwd.resolve()
    for pattern in setup.key:
        start = cwd / (globs.fixed_folder(pattern) if globs.is_wild(pattern) else pattern)
        paths = [Path(one) for one in below(start)] if start.is_dir() else [start]
        names = {str(one.relative_to(cwd)): one for one in paths if one.is_file()}
        matches = [name for name in names if globs.matches(pattern, name)]
        if not matches or not all(names[one].resolve().is_relative_to(real) for one in matches):
            raise CannotStart(f"setup: the key {pattern!r} matches no file of the project")
        keyed += matches
    further = node_installs.files_read(cwd, setup.run, key=keyed)
    if further is None or not all((cwd / one).resolve().is_relative_to(real) for one in further):
        return {}
    found = {}
    for name in dict.fromkeys((*keyed, *further)):
        with (cwd / name).open("rb") as file:
            found[name] = hashlib.file_digest(file, "sha256").hexdigest()
    return found


def _inputs_digest(order: RunAttempt) -> str:
    """Of the artifacts in the job's folder: `inputs` has all of its parents', and the patterns choose."""
    taken = msgspec.msgpack.encode((order.inputs, order.spec.artifacts_in))
    return hashlib.sha256(taken).hexdigest()


def _digest(*parts: object) -> str:
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()


def _shown(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more
