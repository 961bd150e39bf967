"""Python layers: the private environment of each attempt, so that what it installs reaches no other job.

Owns `layers/`. One attempt uses a layer at a time. A layer that is verifiably unchanged is reused; any
other is deleted. A spare clone is made in the background, so that the next attempt need not wait for one.
`layouts.py` describes the contents.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import time
from collections.abc import Callable, Collection, Coroutine, Hashable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from titan.exec.handover.records import LayerRecord
from titan.exec.host.job_user import JobUser
from titan.exec.host.trees import remove_leftovers, remove_tree
from titan.exec.python.interpreters import Interpreter
from titan.exec.python.layouts import Layout, add_overlay, clone_of
from titan.exec.python.virtualenvs import Virtualenv
from titan.exec.workspaces.fingerprint import CLOCK_STEP_NS
from titan.files.inotify import ChangeCounter
from titan.limits import LAYERS_FREE_MAX
from titan.wire.in_threads import undisturbed

_VENV: Final = "venv"
_BACKDATE_NS: Final = 2_000_000_000  # so that a write in the same clock tick changes the mtime
_TRUST_S: Final = 1.0  # inotify misses what another machine installs into a shared Python
_VERSION_FILES: Final = (".python-version", ".tool-versions", "mise.toml", ".mise.toml")


class Layer:
    """One layer, and how a job is pointed at it."""

    def __init__(self, root: Path, *, key: Hashable) -> None:
        self.root = root
        self.key = key  # layers with equal keys are interchangeable
        self.folder = root / _VENV  # the environment of the job's own interpreter
        self.poetry = os.fsencode(root / "poetry")  # instead of the shared home directory
        self.python = ""
        self.path = b""  # goes in front of the job's PATH
        self.env: dict[bytes, bytes] = {}
        self.defaults: dict[bytes, bytes] = {}  # variables that the job's own `env` overrides
        self._added: list[Path] = []  # the project's files and folders
        self._folders: dict[str, tuple[int, int]] = {}
        self._targets: dict[str, tuple[int, int]] = {}  # the folders that every installer changes
        self._links: dict[str, tuple[int, int, int]] = {}
        self._files: dict[str, bytes] = {}
        self._watched_root: tuple[str, ...] = (str(root),)
        self._verified: tuple[int | None, float] = (None, 0.0)  # the count of changes, and when

    def create(self, layout: Layout, *, user: JobUser | None) -> None:
        """Create it on disk. Blocks. Raises `OSError`."""
        self.root.mkdir(0o700)
        layout.folders.append(os.fsdecode(self.poetry))
        folders = [Path(name) for name in dict.fromkeys(layout.folders)]
        for folder in folders:
            folder.mkdir()
        for path, content in layout.files.items():
            Path(path).write_bytes(content)
            Path(path).chmod(0o755 if content.startswith(b"#!") else 0o644)
        for path, target in layout.symlinks.items():
            os.symlink(target, path)  # noqa: PTH211 - speed
        for path, target in layout.hard_links.items():
            _hard_link(target, path)
        if user is not None:  # linked files stay root's: the job can replace them, not edit them
            self._watched_root = ()  # only the worker can change it, as it does for every attempt
            for path in (*layout.folders, *layout.files):
                os.chown(path, user.uid, -1)
        past_ns = time.time_ns() - _BACKDATE_NS
        for folder in folders:
            os.utime(folder, ns=(past_ns, past_ns))
        self._record(layout, watches_files=user is not None)

    def _record(self, layout: Layout, *, watches_files: bool) -> None:
        watched = [*layout.folders, *layout.sources, *(layout.files if watches_files else ())]
        self._folders = {path: _times(path) for path in watched}
        self._targets = {
            path: self._folders[path]
            for path in layout.folders
            if path.endswith(("/site-packages", f"{self.root.name}/poetry"))
        }
        self._links = {path: _signature(path) for path in layout.hard_links}
        self._files = layout.files

    def activate(self, env: dict[bytes, bytes]) -> None:
        """Point a job's environment variables at the layer."""
        env.update(self.env)
        for name, value in self.defaults.items():
            env.setdefault(name, value)
        env.setdefault(b"POETRY_VIRTUALENVS_PATH", self.poetry)
        env[b"PATH"] = self.path + env.get(b"PATH", b"")

    @property
    def has_project(self) -> bool:
        """Whether it holds packages that a warm interpreter has not seen."""
        return bool(self._added)

    @contextlib.contextmanager
    def adding(self) -> Iterator[Callable[[str, bool], Path]]:
        """Add the project's files, which do not count as a change. Blocks.

        Yields a function that takes a relative path and whether it is a folder, and makes room for it.
        """
        owner = self.folder.stat().st_uid

        def place(name: str, is_folder: bool) -> Path:
            path = self.folder / name
            if is_folder and path.is_dir() and not path.is_symlink():
                return path
            if os.path.lexists(path):
                self.key = None  # it cannot be restored
                path.unlink()
            if is_folder:
                path.mkdir()
                os.chown(path, owner, -1)
            if str(path.parent) in self._folders:
                self._added.append(path)
            return path

        yield place
        for module in self._modules():  # importing it writes bytecode
            place(str(module.parent.relative_to(self.folder) / "__pycache__"), True)
        self._settle({path.parent for path in self._added})

    def _modules(self) -> list[Path]:
        return [path for path in self._added if path.suffix == ".py"]

    def _settle(self, folders: Iterable[Path]) -> None:
        past_ns = time.time_ns() - _BACKDATE_NS
        for folder in folders:
            os.utime(folder, ns=(past_ns, past_ns))
            self._folders[str(folder)] = _times(str(folder))
            if str(folder) in self._targets:
                self._targets[str(folder)] = self._folders[str(folder)]

    def remove_project(self) -> bool:
        """Undo `adding`. Returns whether the layer can be reused."""
        if not self._added:
            return True
        folders = {path.parent for path in self._added}
        if not _are_unchanged({str(one): self._folders[str(one)] for one in folders}):
            return False
        try:
            for module in self._modules():
                for bytecode in module.parent.glob(f"__pycache__/{module.stem}.*.pyc"):
                    bytecode.unlink()
                    folders.add(bytecode.parent)
            for path in self._added:
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                else:
                    path.unlink()
            self._added = []
            self._settle(one for one in folders if str(one) in self._folders)
        except OSError:
            return False
        return True

    def record(self) -> LayerRecord:
        """What `Layers.adopt` needs."""
        return LayerRecord(
            name=self.root.name, python=os.fsencode(self.python), path=self.path, env=self.env
        )

    def has_installs(self) -> bool:
        """Whether a package was installed or removed. Cheap enough to ask after every call."""
        return not _are_unchanged(self._targets)

    def is_verified(self, changes: ChangeCounter) -> bool:
        """Whether `has_same_entries` was true a moment ago, and nothing has happened since."""
        count, at_s = self._verified
        return count is not None and time.monotonic() < at_s + _TRUST_S and changes.count() == count

    def has_same_entries(self, changes: ChangeCounter) -> bool:
        """Whether no file was added, removed or replaced."""
        if self.is_verified(changes):
            return True
        count = changes.watch((*self._watched_root, *self._folders))  # first, or a change is missed
        is_same = _are_unchanged(self._folders)
        self._verified = (count if is_same else None, time.monotonic())
        return is_same

    def _drop_new_bytecode(self) -> bool:
        """Like `has_same_entries`, but new bytecode is deleted: pytest writes some for its plugins."""
        changed = [Path(path) for path, was in self._folders.items() if _times(path) != was]
        if changed and not (self._links and all(one.name == "__pycache__" for one in changed)):
            return False
        for folder in changed:
            for path in folder.iterdir():
                if str(path) not in self._links:
                    path.unlink()
        self._settle(changed)
        return True

    def is_pristine(self) -> bool:
        """Whether, in addition, no file was edited. Blocks; for a thread."""
        try:
            return (
                self._drop_new_bytecode()
                and all(_signature(path) == was for path, was in self._links.items())
                and all(_holds(Path(path), was) for path, was in self._files.items())
            )
        except OSError:
            return False


class Layers:
    """See the module. `on_path`: the interpreters that jobs find in the PATH `search`."""

    def __init__(
        self,
        root: Path,
        *,
        on_path: Sequence[Interpreter],
        search: str,
        user: JobUser | None,
        kept: Collection[str] = (),
    ) -> None:
        self._root = root
        self._on_path = on_path
        self._has_shims = any(one.is_shim for one in on_path)
        self._search = search
        self._default_path = os.fsencode(search)
        self._user = user
        self._changes = ChangeCounter()  # a short job is not worth a `stat` of every folder
        self._free: list[Layer] = []  # the most recently used last
        self._tasks: set[asyncio.Task[None]] = set()  # that delete layers or make spares
        self._spares: dict[Hashable, Layer] = {}  # being made, by key
        root.mkdir(parents=True, exist_ok=True)
        remove_leftovers(left for left in root.iterdir() if left.name not in kept)

    def adopt(self, record: LayerRecord) -> Layer:
        """The layer of an attempt that an earlier worker process started. It is never reused."""
        layer = Layer(self._root / record.name, key=None)
        layer.python, layer.path, layer.env = os.fsdecode(record.python), record.path, record.env
        return layer

    async def clone(
        self, environment: Virtualenv, *, is_sandboxed: bool, user: JobUser | None
    ) -> Layer | None:
        """A layer over a built environment; None if that is no longer as it was built."""
        key = (environment.root, is_sandboxed)
        while True:
            reused = self._take(key)
            layer = reused or self._new(key)
            is_good = False
            try:
                if reused is not None:
                    is_good = await undisturbed(layer.is_pristine)
                else:
                    is_good = await undisturbed(
                        self._make_clone, layer, environment, is_sandboxed, user
                    )
            finally:
                if not is_good:
                    self._remove(layer)
            if is_good:
                self._start_spare(environment, is_sandboxed, user)
                return layer
            if reused is None:
                return None

    def _start_spare(
        self, environment: Virtualenv, is_sandboxed: bool, user: JobUser | None
    ) -> None:
        key = (environment.root, is_sandboxed)
        if key in self._spares or any(one.key == key for one in self._free):
            return
        layer = self._spares[key] = self._new(key)

        async def make() -> None:
            is_good = False
            try:
                with contextlib.suppress(OSError):  # the next attempt tries again, and reports it
                    is_good = await undisturbed(
                        self._make_clone, layer, environment, is_sandboxed, user
                    )
            finally:
                if (
                    self._spares.pop(key, None) is layer
                    and is_good
                    and len(self._free) < LAYERS_FREE_MAX
                ):
                    self._free.insert(0, layer)  # one that was used is warmer, and goes first
                else:
                    self._remove(layer)

        self._start(make(), name=f"spare layer {layer.root.name}")

    def _make_clone(
        self, layer: Layer, environment: Virtualenv, is_sandboxed: bool, user: JobUser | None
    ) -> bool:
        layout = clone_of(environment.folder, layer.folder, use_symlinks=is_sandboxed)
        layer.create(layout, user=user)
        layer.python = str(layer.folder / "bin" / "python")
        layer.path = os.fsencode(f"{layer.folder}/bin:")
        layer.env = {
            b"VIRTUAL_ENV": os.fsencode(layer.folder),
            b"TITAN_BASE_PYTHON": os.fsencode(environment.python),
        }
        if environment.contents.prefixes:
            layer.defaults = {b"UV_PROJECT_ENVIRONMENT": os.fsencode(layer.folder)}  # for `uv run`
        if is_sandboxed:  # from the next tick on, the ctime shows even a disguised change
            time.sleep(CLOCK_STEP_NS / 1e9)
        return environment.is_intact()  # last, so that it covers what the layer recorded

    def over_conda(
        self, environment: Virtualenv, python: Interpreter, *, user: JobUser | None
    ) -> Layer:
        """An activated conda environment, which cannot be cloned: its files name their folder.

        `python` is its interpreter, or the worker's if it has none. Raises `OSError`.
        """
        key = (environment.root, False)
        while (layer := self._take(key)) is not None:
            if layer.has_same_entries(self._changes):
                return layer
            self._remove(layer)
        layer = self._new(key)
        try:
            on_path = [python] if environment.contents.python_version else []
            self._make_overlay(layer, python, on_path, search="", user=user)
        except OSError:
            self._remove(layer)
            raise
        layer.path += os.fsencode(f"{environment.folder}/bin:")
        variables = environment.contents.variables.items()
        layer.defaults = {os.fsencode(name): os.fsencode(value) for name, value in variables}
        if on_path:
            layer.env[b"VIRTUAL_ENV"] = os.fsencode(layer.folder)
        return layer

    def overlay(
        self,
        python: Interpreter,
        *,
        is_activated: bool,
        is_sandboxed: bool = False,
        env: dict[bytes, bytes],
        cwd: Path,
        user: JobUser | None,
    ) -> Layer:
        """A layer over `python` and over the interpreters in the job's PATH. Raises `OSError`.

        `is_activated`: the environment of `python` is first in the PATH of `env`. A sandbox sees no other
        interpreter.
        """
        covers_path = env.get(b"PATH") == self._default_path
        if covers_path and self._has_shims:
            covers_path = not _pins_python(env, os.fspath(cwd))
        key = (
            python.path,
            python.version,
            is_activated,
            is_sandboxed,
            covers_path,
            user and user.uid,
        )
        while (layer := self._take(key)) is not None:
            if layer.has_same_entries(self._changes):
                return layer
            self._remove(layer)
        layer = self._new(key)
        on_path = [python] if is_activated else self._on_path if covers_path else []
        if is_sandboxed:
            on_path = [one for one in on_path if one.installation == python.installation]
        try:
            self._make_overlay(
                layer, python, on_path, search="" if is_activated else self._search, user=user
            )
        except OSError:
            self._remove(layer)
            raise
        if is_activated and python.is_virtual and python.can_overlay:
            layer.env[b"VIRTUAL_ENV"] = os.fsencode(layer.folder)
        return layer

    def _make_overlay(
        self,
        layer: Layer,
        python: Interpreter,
        on_path: Sequence[Interpreter],
        *,
        search: str,
        user: JobUser | None,
    ) -> None:
        layout = Layout()
        layer.python = python.path
        is_on_path = any(one.installation == python.installation for one in on_path)
        for number, one in enumerate(on_path if is_on_path else (*on_path, python)):
            if not one.can_overlay:
                continue
            is_own = one.installation == python.installation and python.can_overlay
            folder = layer.folder if is_own else layer.root / f"{_VENV}-{number}"
            with contextlib.nullcontext() if user is None else user.acting(0):
                add_overlay(layout, self._at_home(one, user), folder, search=search)
            if one in on_path:
                layer.path += os.fsencode(f"{folder}/bin:")
            if is_own:
                layer.python = str(folder / "bin" / Path(one.path).name)
                layer.env[b"TITAN_BASE_PYTHON"] = os.fsencode(python.path)
        layer.create(layout, user=user)

    def _at_home(self, python: Interpreter, user: JobUser | None) -> Interpreter:
        """With this user's own scripts instead of the named user's, who was asked at the start."""
        if user is None or self._user is None:
            return python
        named, own = (Path(one.home, ".local/bin") for one in (self._user, user))
        folders = tuple(own if one == named else one for one in python.script_folders)
        return python._replace(script_folders=folders)

    def give_back(self, layer: Layer) -> None:
        """Its attempt has ended: keep it for the next one, or delete it."""
        has_installs = not layer.is_verified(self._changes) and layer.has_installs()
        if layer.key is None or has_installs or not layer.remove_project():
            self._remove(layer)
            return
        self._free.append(layer)
        if len(self._free) > LAYERS_FREE_MAX:
            self._remove(self._free.pop(0))

    def drop_clones(self, environment: Virtualenv) -> None:
        """The environment is being deleted; hard links would keep its files on disk."""
        for is_sandboxed in (False, True):
            self._spares.pop((environment.root, is_sandboxed), None)
            while (layer := self._take((environment.root, is_sandboxed))) is not None:
                self._remove(layer)

    async def wait_removed(self) -> None:
        """Wait for deletions and spares in progress."""
        while self._tasks:
            await asyncio.wait(self._tasks)

    def _take(self, key: Hashable) -> Layer | None:
        for at in range(len(self._free) - 1, -1, -1):
            if self._free[at].key == key:
                return self._free.pop(at)
        return None

    def _new(self, key: Hashable) -> Layer:
        return Layer(self._root / os.urandom(6).hex(), key=key)  # tools cache by interpreter path

    def _remove(self, layer: Layer) -> None:
        self._start(
            asyncio.to_thread(remove_tree, layer.root), name=f"remove layer {layer.root.name}"
        )

    def _start(self, work: Coroutine[None, None, None], *, name: str) -> None:
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def _pins_python(env: dict[bytes, bytes], cwd: str) -> bool:
    """Whether a version manager may pick another Python for this job."""
    return b"PYENV_VERSION" in env or any(
        os.access(f"{cwd}/{name}", os.F_OK) for name in _VERSION_FILES
    )


def _hard_link(target: str, path: str) -> None:
    try:
        os.link(target, path)
    except OSError:  # another file system, or one without hard links
        shutil.copy2(target, path)


def _times(path: str) -> tuple[int, int]:
    seen = os.lstat(path)
    return seen.st_mtime_ns, seen.st_ctime_ns


def _signature(path: str) -> tuple[int, int, int]:
    """Without the ctime, which changes with every new hard link."""
    seen = os.lstat(path)
    return seen.st_mtime_ns, seen.st_size, seen.st_mode


def _holds(path: Path, content: bytes) -> bool:
    return path.stat().st_size == len(content) and path.read_bytes() == content


def _are_unchanged(folders: dict[str, tuple[int, int]]) -> bool:
    try:
        for path, (mtime_ns, ctime_ns) in folders.items():  # for each job, so without `_times`
            seen = os.lstat(path)
            if seen.st_ctime_ns != ctime_ns or seen.st_mtime_ns != mtime_ns:
                return False
    except OSError:
        return False
    return True
