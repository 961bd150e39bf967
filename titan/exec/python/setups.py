"""Runs a job's `setup`, or restores its files from a snapshot.

A snapshot counts for as long as what the command used elsewhere is unchanged (`setup_traces.py`), and a
running job keeps other setups from changing that (`tool_claims.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import re
import weakref
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from titan.common.system_calls import HAS_PROC
from titan.errors import InvalidSpec
from titan.exec.attempt_errors import CannotStart, NotPrepared
from titan.exec.host.site import loader_variables
from titan.exec.host.trees import below, copy_paths, remove_tree
from titan.exec.launch import secret_env
from titan.exec.python import setup_reads, setup_traces, snapshots, tool_claims
from titan.exec.python.builds import Builder, BuildFailed
from titan.exec.python.provisioning import (
    TMP,
    Capture,
    Target,
    digest_of,
    inputs_digest,
    move_in,
    running,
    shown,
    temporary_names,
)
from titan.exec.python.setup_traces import Trace
from titan.exec.python.tool_claims import Claim
from titan.exec.python.virtualenvs import Virtualenv, Virtualenvs, short_id
from titan.exec.warden.helpers import HelperFailed
from titan.exec.workspaces.workspace import Workspace, refuse_link
from titan.limits import SETUPS_UNTRACEABLE_MAX
from titan.project.environment import ProjectFiles
from titan.project.toml_files import table
from titan.spec import globs
from titan.spec.environments import SetupSpec
from titan.wire.in_threads import undisturbed
from titan.wire.messages import RunAttempt

_SPARE: Final = "spare"  # in a setup's snapshot: the copy for the next attempt
_REPORT: Final = ".titan-setup-trace"
_SUDO: Final = re.compile(r"\bsudo\s")  # known in advance, so that the command need not start twice

Command = tuple[Sequence[bytes], Mapping[bytes, bytes], Mapping[str, Any]]  # argv, env, how
_PACKAGE: Final = "package.json"
_PNPM_WORKSPACE: Final = "pnpm-workspace.yaml"
_MANAGER: Final = re.compile(r"\b(?:npm|pnpm|yarn|bun)\b")
_SETTINGS: Final = (".npmrc", ".yarnrc", ".yarnrc.yml", "npm-shrinkwrap.json", _PNPM_WORKSPACE)
_LOCKS: Final = ("package-lock.json", "pnpm-lock.yaml", "yarn.lock", "bun.lock")
_INSTALL_SCRIPT: Final = re.compile(
    r"(?:pre|post)?(?:install|prepare|dependencies)|prepublish|pnpm:devPreinstall"
)
_LOCAL_CODE: Final = re.compile(
    rb'"(?:file|link|portal|patch):|patchedDependencies|"injected"|injectWorkspacePackages'
)


@dataclass(frozen=True, slots=True, weakref_slot=True)
class SetupUse:
    """Running jobs rely on what a setup has left outside their folders."""

    trace: Trace
    claim: Claim | None

    def is_in_the_way(self) -> bool:
        """Return whether another setup is waiting to replace one of those files."""
        return self.claim is not None and self.claim.is_wanted()

    def end(self) -> None:
        """Give up the claim now, although something may still refer to it."""
        if self.claim is not None:
            self.claim.close()


class SetupContext(NamedTuple):
    """Holds what the result of a setup depends on besides its command and its files."""

    place: tuple[object, ...]
    environment: str | None  # its digest
    variables: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class _Saved:
    """Holds the snapshot of a setup that is not known to be outdated."""

    found: Virtualenv
    use: SetupUse

    @property
    def trace(self) -> Trace:
        return self.use.trace

    def serves(self, order: RunAttempt) -> bool:
        """Return whether restoring its files can stand in for the command."""
        is_wanted = not order.renews_setup or self.trace.run == order.run
        return is_wanted and bool(self.found.contents.paths) and not self.trace.unknown


class Setups:
    """Keeps snapshots in `store`, and runs the tracer with `python`."""

    def __init__(self, store: Virtualenvs, *, scratch: Path, python: str) -> None:
        self._store, self._scratch, self._python = store, scratch, python
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        self._spares: dict[Path, asyncio.Task[None]] = {}  # being copied, by their snapshot
        self._uses: weakref.WeakValueDictionary[str, SetupUse] = weakref.WeakValueDictionary()
        self._meanwhile: dict[str, list[tuple[str, Trace]]] = {}  # what ended during each setup
        self._untraceable: dict[str, str] = {}  # why, by digest

    async def close(self) -> None:
        """Wait for the copies in progress."""
        await asyncio.gather(*self._spares.values(), return_exceptions=True)

    async def set_up(self, target: Target, command: Command, *, context: SetupContext) -> SetupUse:
        """Run the job's `setup`, or restore its files. The caller keeps the result while the job runs."""
        order, cwd, setup = target.order, target.workspace.cwd, target.order.spec.setup
        assert setup is not None
        keys = await undisturbed(_key_files, cwd, setup)
        digest = _setup_digest(order, context, keys)
        lock = self._locks.setdefault(digest, asyncio.Lock())
        if lock.locked():
            target.report(f"waiting for its setup: {setup.run}")
        async with contextlib.AsyncExitStack() as held:
            async with lock:
                found = self._store.take(digest)
                earlier = None
                if found is not None:
                    held.callback(self._store.release, found)
                    earlier = await self._if_valid(found, target, keys=keys)
                if earlier is None or not earlier.serves(order):
                    with self._store.remembering(digest, order):
                        return await self._renew(target, command, digest, keys, earlier=earlier)
            try:
                await self._restore(earlier.found, target)
            except BaseException:
                earlier.use.end()
                raise
        target.log.say(f"setup is restored from the cache; to run it again: {_clear(digest)}")
        if earlier.trace.project not in ("", order.bundle):
            target.log.say(
                "the project has changed since then; in a sandbox, only the files in the setup's key "
                "are compared"
            )
        return earlier.use

    async def _use(self, target: Target, trace: Trace, *, digest: str) -> SetupUse:
        """A service claims nothing: the setup of its own next version would wait for ever."""
        is_service = target.order.spec.type == "service"
        paths = set() if is_service or not trace.paths else await target.looking(trace.tools)
        claim = partial(tool_claims.claim, paths, digest=digest, user=target.user)
        return SetupUse(trace, await undisturbed(claim) if paths else None)

    async def _if_valid(
        self, found: Virtualenv, target: Target, *, keys: Mapping[str, str]
    ) -> _Saved | None:
        """Discards a snapshot that is outdated, or does not fit into the folder."""
        trace = await undisturbed(setup_traces.load, found.root)
        use = await self._use(target, trace, digest=found.digest)  # first, so the check stays true
        paths = found.contents.paths
        why_stale = partial(setup_reads.why_outdated, trace.read, cwd=target.workspace.cwd)
        if reason := await target.looking(lambda: trace.why_outdated() or why_stale()):
            target.log.say(f"the cached setup is not used, because {reason}")
        elif snapshots.fits(target.workspace.cwd, paths, replaces=list(keys) or paths):
            return _Saved(found, use)
        self._store.discard(found)
        return None

    async def _renew(
        self,
        target: Target,
        command: Command,
        digest: str,
        keys: Mapping[str, str],
        *,
        earlier: _Saved | None,
    ) -> SetupUse:
        """Run the command. `earlier`: a result that does not serve this job."""
        is_only_tool = earlier and not (earlier.trace.unknown or earlier.found.contents.paths)
        if earlier is not None:
            earlier.use.end()  # a setup that waited for it could not see a deadlock
        if is_only_tool and (use := self._uses.get(digest)) is not None:
            # Installing again would replace the tool under the job that is using it.
            target.log.say("setup is shared with a job that is still running on this worker")
            return use
        await undisturbed(target.hand_over)
        before = await undisturbed(snapshots.list_tree, target.workspace.cwd)
        # The tracer adds to this claim, which must last until that of the result exists.
        claim = await undisturbed(partial(tool_claims.claim, (), digest=digest, user=target.user))
        try:
            run = partial(
                self._run_traced, target, command, digest, keys=keys, before=before, claim=claim
            )
            trace = await self._run_setup(target, run, digest=digest, keys=keys, before=before)
            use = await self._use(target, trace, digest=digest)
        except (BuildFailed, HelperFailed):
            if earlier is not None and earlier.trace.written:
                target.log.say(
                    "this setup has run here before, and what it created outside the job's "
                    "folder is still there"
                )
            raise
        finally:
            if claim is not None:
                claim.close()
        if trace.left:
            use.end()
            raise CannotStart(
                f"its setup is incomplete: {_killed(trace)}",
                hint="or stop them before the setup ends",
            )
        self._uses[digest] = use
        return use

    async def _run_setup(
        self,
        target: Target,
        run: Callable[[], Awaitable[Trace]],
        *,
        digest: str,
        keys: Mapping[str, str],
        before: snapshots.Listing,
    ) -> Trace:
        cwd, setup = target.workspace.cwd, target.order.spec.setup
        assert setup is not None
        target.report(f"running its setup: {setup.run}")
        target.log.say(f"running setup: {setup.run}")
        meanwhile = self._meanwhile[digest] = []
        try:
            trace = await run()
            changes = await undisturbed(snapshots.changes_in, cwd, before)
            paths = changes.created + changes.modified
            target.workspace.provide(paths)
            self._discard(digest)
            # A saved copy of a file outside the key would hide later edits of it.
            edited = [name for name in changes.modified if keys and name not in keys]
            if trace.left:
                reason = _killed(trace)
            elif edited := edited + changes.removed:
                reason = f"it changed {shown(edited)}"
            elif target.layer is not None and target.layer.has_installs():
                reason = "it installed Python packages"
            elif fifos := await undisturbed(snapshots.new_fifos, cwd, before):
                reason = f"it made a FIFO: {shown(fifos)}"
            elif trace.unknown:
                reason = trace.unknown
            else:
                reason = await self._save(target, trace, digest=digest, paths=paths)
        finally:
            del self._meanwhile[digest]
        if self._has_collided(digest, trace, meanwhile):
            reason = "another setup wrote its files at the same time"
        target.log.say(
            f"setup is not cached, because {reason}"
            if reason
            else f"setup is cached with {shown(paths)}"
        )
        return trace

    async def _run_traced(
        self,
        target: Target,
        command: Command,
        digest: str,
        *,
        keys: Mapping[str, str],
        before: snapshots.Listing,
        claim: Claim | None,
    ) -> Trace:
        """Starts again without the tracer if the command turns out to need that."""
        (argv, env, how), workspace, setup = command, target.workspace, target.order.spec.setup
        assert setup is not None
        report, layer = workspace.tmp / _REPORT, target.layer.root if target.layer else None
        trace: Trace | None
        async with running(target, self._store, scratch=self._scratch) as builder:
            builder.hidden = secret_env.hidden(target.order)
            if target.order.spec.isolation == "sandbox":  # it can write only in its workspace
                trace = Trace(project=target.order.bundle if keys else "")
            elif reason := await self._why_untraceable(builder, setup, digest):
                trace, how = Trace(unknown=reason), {**how, "tells_left": True}
            else:
                trace, file = None, claim.path if claim else None
                argv = setup_traces.traced(argv, python=self._python, report=report, claim=file)
            await builder.run(argv, env=env, cwd=workspace.cwd, how=how, failure="its setup failed")
        refuse_link(workspace.cwd)
        refuse_link(workspace.tmp)
        if trace is not None:
            left = builder.left or await undisturbed(target.take_left)
            return msgspec.structs.replace(trace, left=tuple(left))
        reads = partial(setup_reads.states, cwd=workspace.cwd, before=before, keys=keys)
        take = partial(
            setup_traces.take_report,
            workspace=workspace.root,
            layer=layer,
            reads=reads if keys else None,
        )
        trace = await target.looking(partial(take, report))
        if not trace.is_stopped:
            return trace
        self._untraceable[digest] = trace.unknown
        if len(self._untraceable) > SETUPS_UNTRACEABLE_MAX:
            del self._untraceable[next(iter(self._untraceable))]
        target.log.say(f"setup starts again without being traced, because {trace.unknown}")
        if not await undisturbed(_undo, workspace, before):
            raise NotPrepared("its setup has to start again in a new folder, without being traced")
        return await self._run_traced(
            target, command, digest, keys=keys, before=before, claim=claim
        )

    async def _why_untraceable(self, builder: Builder, setup: SetupSpec, digest: str) -> str:
        if not HAS_PROC:
            return "tracing needs Linux"
        if _SUDO.search(setup.run):
            return "it runs sudo"
        probe = (self._python, "-I", "-S", "-c", "import ctypes")
        with contextlib.suppress(HelperFailed):
            if builder.user is None or await builder.succeeds(probe, env=loader_variables()):
                return self._untraceable.get(digest, "")
        return "the user of jobs cannot run the worker's Python"

    async def _save(
        self, target: Target, trace: Trace, *, digest: str, paths: Sequence[str]
    ) -> str:
        """Returns why later attempts will run the command all the same; "" if they will not."""
        assert target.order.spec.setup is not None
        capture = Capture(
            digest=digest,
            source=target.order.spec.setup.run,
            folder=target.workspace.cwd,
            paths=paths,
            origins=_places(target),
            trace=msgspec.structs.replace(trace, run=target.order.run),
            tmp=target.workspace.tmp,
        )
        found = await self._store.acquire(capture, log=target.log, user=target.user)
        self._make_spare(found)
        self._store.release(found)
        return "" if paths else "it left no files in the job's folder"

    def _has_collided(self, digest: str, trace: Trace, meanwhile: list[tuple[str, Trace]]) -> bool:
        """Of two setups that wrote one file at the same time, either may have recorded the other's."""
        for others in self._meanwhile.values():
            others.append((digest, trace))
        spoiled = {other for other, its in meanwhile if trace.overwrites(its)}
        spoiled |= {digest for _, its in meanwhile if its.overwrites(trace)}
        for one in spoiled:
            self._discard(one)
        return digest in spoiled

    def _discard(self, digest: str) -> None:
        if (found := self._store.take(digest)) is not None:
            self._store.discard(found)
            self._store.release(found)

    async def _restore(self, found: Virtualenv, target: Target) -> None:
        """Move the spare copy into place, which takes no time, and start the next one."""
        mine = found.root / f"{_SPARE}-{os.urandom(6).hex()}"
        try:
            if (copying := self._spares.get(found.root)) is not None:
                await asyncio.wait((copying,))
            try:
                (found.root / _SPARE).rename(mine)
            except FileNotFoundError:
                await undisturbed(copy_paths, found.folder, mine, found.contents.paths)
            await undisturbed(move_in, found, mine, target.workspace.cwd, _places(target))
            await undisturbed(_restore_tmp, found, target.workspace.tmp, _places(target))
        finally:
            await asyncio.to_thread(remove_tree, mine)
        target.workspace.provide(found.contents.paths)
        self._make_spare(found)

    def _make_spare(self, found: Virtualenv) -> None:
        if found.root in self._spares or (found.root / _SPARE).exists() or not found.contents.paths:
            return

        async def copy() -> None:
            partial = found.root / f"{_SPARE}.new"
            try:
                await undisturbed(remove_tree, partial)
                await undisturbed(copy_paths, found.folder, partial, found.contents.paths)
                partial.rename(found.root / _SPARE)
            except OSError:  # the next attempt copies for itself, and reports the error
                await undisturbed(remove_tree, partial)
            finally:
                del self._spares[found.root]
                self._store.release(found)

        found.users += 1
        self._spares[found.root] = asyncio.create_task(copy(), name=f"copy {found.root.name}")


def _killed(trace: Trace) -> str:
    return f"its background processes were killed ({shown(trace.left)}); `wait` for them"


def _clear(digest: str) -> str:
    return f"titan environments delete {short_id(digest)}"


def _setup_digest(order: RunAttempt, context: SetupContext, keys: Mapping[str, str]) -> str:
    assert order.spec.setup is not None
    return digest_of(order.spec.setup.run, context, keys or (order.bundle, inputs_digest(order)))


def _places(target: Target) -> tuple[str, ...]:
    """Return the paths that differ between attempts."""
    layer = () if target.layer is None else (str(target.layer.root),)
    return (str(target.workspace.root), *layer)


def _restore_tmp(found: Virtualenv, tmp: Path, places: Sequence[str]) -> None:
    saved, moves = found.root / TMP, list(zip(found.contents.origins, places, strict=False))
    names = temporary_names(saved) if saved.exists() else []
    copy_paths(saved, tmp, [one for one in names if not os.path.lexists(tmp / one)])
    for name in found.contents.relocated:
        if name.startswith(f"{TMP}/"):
            snapshots.relocate(tmp / name.removeprefix(f"{TMP}/"), moves)


def _undo(workspace: Workspace, before: snapshots.Listing) -> bool:
    """Remove what an unfinished setup has created. False if it has changed files."""
    refuse_link(workspace.cwd)
    refuse_link(workspace.tmp)
    changes = snapshots.changes_in(workspace.cwd, before)
    if changes.modified or changes.removed:
        return False
    for path in (*(workspace.cwd / name for name in changes.created), *workspace.tmp.iterdir()):
        if path.is_dir() and not path.is_symlink():
            remove_tree(path)
        else:
            path.unlink()
    return True


def _key_files(cwd: Path, setup: SetupSpec) -> dict[str, str]:
    """Return the digest of each file that the setup depends on; empty if that is the whole project.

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
    further = node_install_inputs(cwd, setup.run, key=keyed)
    if further is None or not all((cwd / one).resolve().is_relative_to(real) for one in further):
        return {}
    found = {}
    for name in dict.fromkeys((*keyed, *further)):
        with (cwd / name).open("rb") as file:
            found[name] = hashlib.file_digest(file, "sha256").hexdigest()
    return found


# --- What `npm ci` and its relatives read besides the lock file -----------------------------------
# A key of `package.json` and the lock file is right until the project gets a `prepare` script, a
# workspace or a local dependency. That may happen long after the pipeline was written, so the worker
# looks each time. Everything here blocks.


def node_install_inputs(cwd: Path, command: str, *, key: Iterable[str]) -> list[str] | None:
    """Return the files that the command reads along with those of its key; None if it may read any."""
    if not _MANAGER.search(command):
        return []
    files = ProjectFiles(cwd)
    found: list[str] = []
    folders = {Path(name).parent for name in key if Path(name).name in (_PACKAGE, *_LOCKS)}
    try:
        for folder in sorted(folders):
            names = [str(folder / name) for name in (_PACKAGE, *_LOCKS, *_SETTINGS)]
            found += filter(files.has, names)
            if files.has(names[-1]) or (
                files.has(names[0]) and b'"workspaces"' in files.read(names[0])
            ):
                paths = (one.path for one in below(cwd / folder) if one.name == _PACKAGE)
                found += (os.path.relpath(one, cwd) for one in paths if "/node_modules/" not in one)
        if any(_reads_sources(files, name, command=command) for name in found):
            return None
    except (InvalidSpec, OSError, ValueError):  # what cannot be judged may read anything
        return None
    return found


def _reads_sources(files: ProjectFiles, name: str, *, command: str) -> bool:
    path = Path(name)
    if path.name == _PNPM_WORKSPACE:
        return _LOCAL_CODE.search(files.read(name)) is not None
    if path.name != _PACKAGE:
        return False
    data = files.read(name)
    package = json.loads(data)
    if not isinstance(package, dict) or _LOCAL_CODE.search(data):
        return True
    for kind in ("dependencies", "devDependencies", "optionalDependencies"):
        if any(str(one).startswith(("./", "../")) for one in table(package, kind).values()):
            return True
    if files.has(str(path.with_name(".pnpmfile.cjs"))):
        return True
    has_script = any(map(_INSTALL_SCRIPT.fullmatch, table(package, "scripts")))
    has_addon = files.has(str(path.with_name("binding.gyp")))  # npm compiles it without a script
    return (has_script or has_addon) and "--ignore-scripts" not in command
