"""What a project declares about its environment: which file applies, and every file that it depends on.

Clients use it to report mistakes early, and workers to build and cache the environment. It only reads files
inside the project, and resolves nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath
from typing import Any, Final, Literal

from titan.errors import InvalidSpec
from titan.files.text_files import decode
from titan.limits import ENVIRONMENT_FILES_BYTES_MAX, MIB
from titan.project import requirements
from titan.project.toml_files import parse_toml, table
from titan.spec.environments import AUTO, EnvironmentSpec
from titan.spec.file_names import readable
from titan.spec.problems import did_you_mean

Kind = Literal["script", "uv", "poetry", "pdm", "pylock", "pyproject", "requirements", "conda"]

PYPROJECT: Final = "pyproject.toml"
REQUIREMENTS: Final = "requirements.txt"
# Where a member that is uploaded alone has the lock file and the settings of its workspace.
ABOVE: Final = ".titan/workspace"
LOCK_ABOVE: Final = f"{ABOVE}/uv.lock"
SETTINGS_ABOVE: Final = ("uv.toml", PYPROJECT, ".python-version")
ABSENT_MEMBERS: Final = f"{ABOVE}/absent"  # the names of those that were not uploaded
_LOCKS: Final = ("uv.lock", "poetry.lock", "pdm.lock", "pylock.toml")
_PYTHON_VERSION: Final = ".python-version"
_CONDA: Final = ("environment.yml", "environment.yaml")
# Below `[tool]`: what decides another tool's packages, and means nothing to uv.
_FOREIGN_SETTINGS: Final = {
    "pdm": ("source", "resolution", "dev-dependencies"),
    "poetry": ("source",),
    "rye": ("sources", "dev-dependencies"),
    "pixi": ("dependencies", "pypi-dependencies", "pypi-options"),
}
_UNSUPPORTED: Final = (
    "Pipfile.lock",
    "pixi.lock",
    "conda-lock.yml",
    "requirements.lock",
)
_METADATA: Final = (PYPROJECT, "setup.py", "setup.cfg")
DECLARING_FILES: Final = (*_LOCKS, PYPROJECT, "setup.py", REQUIREMENTS, *_CONDA)
_SETTINGS: Final = (".python-version", "uv.toml", "poetry.toml", "pdm.toml")
_ARCHIVES: Final = (".whl", ".tar.gz", ".zip")
_SCRIPT_BLOCK: Final = re.compile(r"^# /// script\n(?:#(?: .*)?\n)*# ///$", re.MULTILINE)
_TOML_PATH: Final = re.compile(
    rb"""\b(?:path|editable|directory|virtual|registry|url) *= *["']([^"':\n]+)["']"""
)
_INCLUDE: Final = re.compile(r"(?:-([rc])|--(r)equirement|--(c)onstraint)[ =]*(\S.*)")
_LOCAL_PATH: Final = re.compile(
    r"(?:(?:-[ef]|--editable|--find-links)[ =]*|[\w.\[\],-]+ *@ *)?(?:file:)?([^\[;#:]+)(?:[\[;#].*)?"
)
PDM_PATH: Final = re.compile(r"""file:///\$\{PROJECT_ROOT\}/([^#;\s'"]+)""")
_REQUIREMENT: Final = re.compile(r" *([A-Za-z0-9][\w.-]*) *(?:\[([^]]*)\])?")
_SETUP_NAME: Final = re.compile(r"""\bname *= *["']?([\w.-]+)""")


@dataclass(frozen=True, kw_only=True, slots=True)
class Declaration:
    """Paths are relative to the bundle's root."""

    kind: Kind
    file: str
    folder: str  # of the Python project; "." for the root
    files: Mapping[str, bytes]  # all that decides the dependencies; of a script, only its block
    pyproject: Mapping[str, Any]  # the one in `folder`, or the script's block
    is_package: bool  # the project in `folder` is installed too
    pins: str = ""  # a requirements file that is installed together with `pyproject.toml`
    # The workspace's members and the path dependencies, by name. No index may supply these.
    local: Mapping[str, str] = field(default_factory=dict)
    member: str = ""  # the project's name in `LOCK_ABOVE`, if that applies
    passed_over: tuple[str, ...] = ()  # lock and environment files beside the one that `auto` chose

    @property
    def absent_members(self) -> list[str]:
        """Packages of the workspace above that were not uploaded. No index may supply these either."""
        return self.files.get(ABSENT_MEMBERS, b"").decode(errors="replace").split()

    @property
    def label(self) -> str:
        """For people."""
        names = (self.file, self.pins, self.member and "the workspace's uv.lock")
        return " and ".join(filter(None, names))

    @property
    def note(self) -> str:
        """What the user must know about the choice; "" if there was none to make."""
        unused = ", ".join(self.passed_over)
        return unused and f"the environment comes from {self.label}; not used: {unused}"


def find_declaration(
    root: Path, wanted: EnvironmentSpec, *, script: str = "", is_sandboxed: bool = False
) -> Declaration:
    """What `wanted` means in the project at `root`, for a job that runs `script`. Raises `InvalidSpec`."""
    project = ProjectFiles(root)
    source, script = wanted.source, wanted.script or script
    if source == AUTO and script.endswith(".py") and project.script_block(script):
        found = project.declaration(script)
    elif source == AUTO or (root / source).is_dir():
        found = project.detect("." if source == AUTO else source, is_sandboxed=is_sandboxed)
    elif (root / source).is_file():
        found = project.declaration(source, is_sandboxed=is_sandboxed)
    else:
        hint = did_you_mean(source, (AUTO, *filter(project.has, DECLARING_FILES)))
        raise InvalidSpec(f"environment: {source} is not in the project{hint}")
    if found.kind in ("poetry", "pdm", "pylock") and (
        wanted.has("package") or wanted.has("all_packages")
    ):
        raise InvalidSpec(f"environment: {found.file} is not of a uv workspace")
    if found.kind == "pylock" and wanted.selection:
        raise InvalidSpec(f"environment: with {found.file}, name the `extras` and `groups`")
    is_selected = wanted.extras or wanted.groups or wanted.selection
    if is_selected and found.kind in ("script", "requirements", "conda"):
        raise InvalidSpec(f"environment: {found.file} has no extras or dependency groups")
    return found


def declared_in(root: Path, *, script: str = "") -> str:
    """The files that `environment: auto` would use; "" if there are none, or they are invalid."""
    try:
        return find_declaration(root, EnvironmentSpec(), script=script).label
    except (InvalidSpec, OSError):
        return ""


def canonical(name: str) -> str:
    """A package's name as indexes compare it (PEP 503)."""
    return re.sub(r"[-_.]+", "-", name).lower()


def named_in(line: str) -> tuple[str, list[str]]:
    """The package and the extras that a requirement names; "" for an option or a path."""
    found = _REQUIREMENT.match(line)
    if found is None:
        return "", []
    return canonical(found[1]), [canonical(one) for one in re.findall(r"[\w.-]+", found[2] or "")]


def groups_of(declaration: Declaration, wanted: EnvironmentSpec) -> list[str]:
    """The dependency groups that `uv sync` would install."""
    known = table(declaration.pyproject, "dependency-groups")
    defaults = table(declaration.pyproject, "tool", "uv").get("default-groups", ["dev"])
    chosen = [name for name in known if defaults == "all" or name in defaults]
    return selected_groups(wanted, known=known, defaults=chosen)


def only_groups(wanted: EnvironmentSpec) -> list[str]:
    """The groups that are installed without the project and its dependencies."""
    return wanted.names("only_group") + ["dev"] * wanted.has("only_dev")


def selected_groups(
    wanted: EnvironmentSpec, *, known: Iterable[str], defaults: Iterable[str]
) -> list[str]:
    """The dependency groups that the job selects."""
    if only_groups(wanted) or wanted.has("no_default_groups"):
        defaults = ()
    chosen = (*(known if wanted.has("all_groups") else defaults), *only_groups(wanted))
    left_out = {*map(canonical, wanted.names("no_group") + ["dev"] * wanted.has("no_dev"))}
    return [
        one for one in dict.fromkeys((*chosen, *wanted.groups)) if canonical(one) not in left_out
    ]


def extras_of(declaration: Declaration, wanted: EnvironmentSpec) -> list[str]:
    """The extras that the job selects."""
    pyproject, left_out = declaration.pyproject, {*map(canonical, wanted.names("no_extra"))}
    known = [
        *table(pyproject, "project", "optional-dependencies"),
        *table(pyproject, "tool", "poetry", "extras"),
    ]
    chosen = (*(known if wanted.has("all_extras") else ()), *wanted.extras)
    return [one for one in dict.fromkeys(chosen) if canonical(one) not in left_out]


def sources_of(pyproject: Mapping[str, Any]) -> dict[str, Any]:
    """Where uv takes packages from instead of the default index, by name."""
    uv = table(pyproject, "tool", "uv")
    sources = {} if uv.get("no-sources") else table(uv, "sources")
    return {canonical(name): source for name, source in sources.items()}


def paths_in(sources: Mapping[str, Any], *, folder: str) -> Iterator[tuple[str, str]]:
    """Name and path of each dependency that always comes from a path. `folder` declares them."""
    for name, source in sources.items():
        is_path = isinstance(source, dict) and "path" in source
        if is_path and not source.keys() & {"marker", "markers", "extra", "group", "optional"}:
            yield canonical(name), _join(folder, str(source["path"]))


def own_name(root: Path, declaration: Declaration) -> str:
    """The name under which an index would have the project's own code; "" if it has no such code."""
    folder, pyproject = root / declaration.folder, declaration.pyproject
    name = table(pyproject, "project").get("name") or table(pyproject, "tool", "poetry").get("name")
    if name and declaration.is_package:
        return canonical(str(name))
    names = [str(name)] if name else []
    for file in (_join(declaration.folder, one) for one in ("setup.cfg", "setup.py")):
        if not name and (project := ProjectFiles(root)).has(file):
            names += _SETUP_NAME.findall(project.read(file).decode(errors="replace"))
    for one in map(canonical, names):  # an application may be named after a tool that it uses
        module = one.replace("-", "_")
        places = (f"src/{module}", f"src/{module}.py", f"{module}/__init__.py")
        if declaration.kind != "script" and any((folder / place).exists() for place in places):
            return one
    return ""


def requirement_lines(declaration: Declaration, name: str, *, depth: int = 0) -> list[str]:
    """The lines of a requirements file, with those of its `-r` files in place."""
    lines = []
    for line in _lines(declaration.files[name], name=name):
        found = _INCLUDE.fullmatch(line)
        inner = _join(_parent(name), found[4]) if found and (found[1] or found[2]) == "r" else ""
        if inner in declaration.files and depth < len(declaration.files):
            lines += requirement_lines(declaration, inner, depth=depth + 1)
        else:
            lines.append(line)
    return lines


def paths_above(lines: Iterable[str]) -> list[str]:
    """The local packages above the working directory that these requirements name."""
    found = (_LOCAL_PATH.fullmatch(line) for line in lines if not line.startswith(("-f", "--find")))
    return [path for one in found if one and f"{(path := one[1].strip())}/".startswith("../")]


class ProjectFiles:
    """Collects the files of one declaration."""

    def __init__(self, root: Path) -> None:
        self._root = root.resolve()
        self._files: dict[str, bytes] = {}
        self._packages: set[str] = set()
        self._left_bytes = ENVIRONMENT_FILES_BYTES_MAX

    def has(self, name: str) -> bool:
        """Whether the file exists."""
        return os.path.isfile(self._root / name)  # noqa: PTH113 - never raises

    def read(self, name: str) -> bytes:
        """Raises `InvalidSpec` for a file that is too large, or a link that leaves the project."""
        path = (self._root / name).resolve()
        if not path.is_relative_to(self._root):
            raise InvalidSpec(f"environment: {name} is outside the project")
        with path.open("rb") as file:
            data = file.read(self._left_bytes + 1)
        if len(data) > self._left_bytes:
            limit = ENVIRONMENT_FILES_BYTES_MAX // MIB
            raise InvalidSpec(f"environment: with {name}, its files exceed {limit} MiB")
        return data

    def _add(self, name: str) -> bool:
        """Whether the file exists and is new."""
        if name in self._files or not self.has(name):
            return False
        self._files[name] = self.read(name)
        self._left_bytes -= len(self._files[name])
        return True

    def pyproject(self, folder: str) -> dict[str, Any]:
        """Empty if the folder has none. Raises `InvalidSpec`."""
        name = _join(folder, PYPROJECT)
        return parse_toml(self.read(name), name=name) if self.has(name) else {}

    def script_block(self, name: str) -> str:
        """The script's inline metadata (PEP 723), or ""."""
        text = self.read(name).decode("utf-8-sig", "replace") if self.has(name) else ""
        found = _SCRIPT_BLOCK.search(text.replace("\r\n", "\n"))
        return f"{found[0]}\n" if found else ""

    def _has_stub_lock(self, folder: str) -> bool:
        """One `uv run` in a project of Poetry leaves a lock with nothing but the project itself."""
        own, other = _join(folder, "uv.lock"), _join(folder, "poetry.lock")
        if not (
            self.has(own) and self.has(other) and table(self.pyproject(folder), "tool", "poetry")
        ):
            return False
        return self.read(own).count(b"[[package]]") < 2 and b"[[package]]" in self.read(other)

    def detect(self, folder: str, *, is_sandboxed: bool = False) -> Declaration:
        """The declaration that `auto` selects in the folder."""
        pyproject = self.pyproject(folder)
        project = table(pyproject, "project")
        has_dependencies = (
            project.get("dependencies")
            or "dependencies" in project.get("dynamic", ())
            or table(pyproject, "tool", "poetry", "dependencies")
            or table(pyproject, "tool", "flit", "metadata")
        )
        own = [PYPROJECT] if project or has_dependencies or "dependency-groups" in pyproject else []
        own.append("setup.py")
        pins = _join(folder, REQUIREMENTS)
        is_pip = has_dependencies or self.has(pins)
        order = (*_LOCKS, *own, REQUIREMENTS) if is_pip else (*_LOCKS, *_CONDA, *own)
        if including := [one for one in _CONDA if self._includes(_join(folder, one), pins)]:
            order = (*_LOCKS, *including)
        configured = ["setup.cfg"] if self._has_only_setup_cfg(folder) else []
        order = (*order, *configured)
        if self._has_stub_lock(folder):
            order = tuple(name for name in order if name != "uv.lock")
        # PDM may run a project's or package's code on the worker.
        if is_sandboxed or self._pdm_writes_pylock(folder):
            order = tuple(name for name in order if name != "pdm.lock")
        for name in order:
            if self.has(file := _join(folder, name)):
                found = self.declaration(
                    file,
                    pins=pins if name in own and self.has(pins) else "",
                    is_sandboxed=is_sandboxed,
                )
                others = (
                    _join(folder, one)
                    for one in (*_LOCKS, *_UNSUPPORTED, *_CONDA, REQUIREMENTS, *configured)
                )
                # Build back ends may read requirements files, but Poetry's does not.
                used = {found.file} if found.kind == "poetry" else found.files
                unused = (one for one in others if self.has(one) and one not in used)
                return replace(
                    found,
                    passed_over=(*unused, *found.passed_over),
                    member=self._member_above(found),
                )
        where = "the project folder" if folder == "." else folder
        raise InvalidSpec(
            f"environment: {where} declares no dependencies",
            hint=f"Titan looks for {', '.join(DECLARING_FILES[:-1])} and a script's inline metadata",
        )

    def _has_only_setup_cfg(self, folder: str) -> bool:
        """Whether that alone has the package's metadata."""
        pyproject, file = self.pyproject(folder), _join(folder, "setup.cfg")
        is_built = "build-system" in pyproject and not self._is_package(folder, pyproject)
        return is_built and self.has(file) and b"[options" in self.read(file)

    def _pdm_writes_pylock(self, folder: str) -> bool:
        return self.has(settings := _join(folder, "pdm.toml")) and b"pylock" in self.read(settings)

    def _member_above(self, found: Declaration) -> str:
        """The project's name if it is a member in `LOCK_ABOVE`, whose files are then added."""
        name = canonical(str(table(found.pyproject, "project").get("name", "")))
        if found.kind != "pyproject" or not self.has(LOCK_ABOVE):
            return ""
        entry = (
            rf'^name = "{re.escape(name)}"\s+(?:version = .*\s+)?source = {{ (?:editable|virtual) '
        )
        if not re.search(entry, self.read(LOCK_ABOVE).decode(errors="replace"), re.MULTILINE):
            return ""
        for file in ("uv.lock", *SETTINGS_ABOVE):
            self._add(f"{ABOVE}/{file}")
        return name

    def _includes(self, conda: str, pins: str) -> bool:
        """Whether the conda environment installs this requirements file."""
        other = ProjectFiles(self._root)
        try:
            if self.has(conda):
                other._add_conda(conda)
        except InvalidSpec:
            return False
        return pins in other._files

    def declaration(self, file: str, *, pins: str = "", is_sandboxed: bool = False) -> Declaration:
        """The declaration in this file."""
        kind, folder = _kind_of(file), _parent(file)
        if kind == "script":
            return self._script(file)
        if kind == "requirements" and not self._reaches_up(file):
            folder = "."  # pip resolves `-e .` against the working directory
        pyproject = self.pyproject(folder)
        if kind == "pyproject":
            kind, file, pins = self._tool_for(file, pyproject, pins=pins, is_sandboxed=is_sandboxed)
        if file == _join(folder, "pylock.toml") and not is_sandboxed:
            kind = "pdm" if self._pdm_writes_pylock(folder) else kind
        is_package = kind != "requirements" and self._is_package(folder, pyproject)
        is_package |= file.endswith("setup.cfg") and self._has_only_setup_cfg(folder)
        if kind == "requirements" or pins:
            self._add_requirements(pins or file, cwd=folder)
        elif kind == "conda":
            self._add_conda(file)
        elif self._add(file) and kind != "pyproject":
            self._add_paths_in(file)
        if is_package or kind not in ("requirements", "conda"):
            for one in dict.fromkeys((folder, _parent(file))):
                self._add_package(one)
        workspace = self.workspace_of(folder)
        is_apart = kind in ("uv", "pyproject") and "project" in pyproject and workspace != "."
        pinned = self.read(_PYTHON_VERSION) if is_apart and self.has(_PYTHON_VERSION) else b""
        is_foreign = _excludes(str(table(pyproject, "project").get("requires-python", "")), pinned)
        for one in dict.fromkeys((".", folder, _parent(file))):
            for name in _SETTINGS:
                if not (is_foreign and name == _PYTHON_VERSION and one == "." != folder):
                    self._add(_join(one, name))
        if table(
            pyproject, "tool", "uv"
        ):  # its indexes and overrides apply to any `uv pip install`
            self._add(_join(folder, PYPROJECT))
        if kind == "pdm":
            for path in re.findall(
                rb"\$\{PROJECT_ROOT\}/([^\"'#;\s]+)", self._files.get(_join(folder, PYPROJECT), b"")
            ):
                self._add_local(_join(folder, os.fsdecode(path)))
        if kind == "pyproject" and workspace:  # its sources and members decide what is installed
            self._add_package(workspace)
        if kind == "pyproject":
            self._add(ABSENT_MEMBERS)
        if kind == "pyproject" and folder == ".":
            for name in SETTINGS_ABOVE:
                self._add(f"{ABOVE}/{name}")
        self._add_indexes(cwd=folder)
        return Declaration(
            kind=kind,
            file=file,
            folder=folder,
            files=self._files,
            pyproject=pyproject,
            is_package=is_package,
            pins=pins,
            local=self.local_packages(folder),
            passed_over=_foreign_settings(pyproject) if kind == "pyproject" else (),
        )

    def _reaches_up(self, file: str) -> bool:
        """Whether a requirements file names a `../` package that is in the project from its own folder."""
        paths = (
            _join(_parent(file), one) for one in paths_above(_lines(self.read(file), name=file))
        )
        return any(
            not path.startswith("..") and self.has(_join(path, name))
            for path in paths
            for name in _METADATA
        )

    def workspace_of(self, folder: str) -> str:
        """The root of the uv workspace that `folder` belongs to; "" without one."""
        for above in map(str, (folder, *PurePosixPath(folder).parents)):
            pyproject = self._other_pyproject(above)
            if "workspace" in table(pyproject, "tool", "uv"):
                return above if folder in self._members(above) else ""
            if above != folder and "project" in pyproject:
                break
        return ""

    def _other_pyproject(self, folder: str) -> dict[str, Any]:
        """A file that the job may not need, such as a template, must not fail it."""
        try:
            return self.pyproject(folder)
        except (InvalidSpec, OSError):
            return {}

    def _members(self, root: str) -> list[str]:
        workspace = table(self.pyproject(root), "tool", "uv", "workspace")
        members, excluded = (
            [one for pattern in workspace.get(key, ()) for one in self._glob(root, str(pattern))]
            for key in ("members", "exclude")
        )
        return [root, *(one for one in members if one not in excluded)]

    def _hatch_members(self, folder: str) -> list[str]:
        hatch = table(
            self._other_pyproject(folder), "tool", "hatch", "envs", "default", "workspace"
        )
        paths = (
            one.get("path", "") if isinstance(one, dict) else one
            for one in hatch.get("members", ())
        )
        excluded = [
            one for path in hatch.get("exclude", ()) for one in self._glob(folder, str(path))
        ]
        return [
            one for path in paths for one in self._glob(folder, str(path)) if one not in excluded
        ]

    def pdm_members(self, folder: str) -> dict[str, str]:
        """The packages of the PDM monorepo whose root lists `folder` by its path, with their paths."""
        for above in map(str, PurePosixPath(folder).parents):
            paths = [
                _join(above, one) for one in PDM_PATH.findall(str(self._other_pyproject(above)))
            ]
            if folder in paths:
                return self._named(paths)
        return {}

    def _named(self, folders: Iterable[str]) -> dict[str, str]:
        names = {one: table(self._other_pyproject(one), "project").get("name") for one in folders}
        return {canonical(str(name)): one for one, name in names.items() if name}

    def local_packages(self, folder: str) -> dict[str, str]:
        """The path of each package that the project in `folder` does not take from an index."""
        workspace = self.workspace_of(folder)
        found = self._named(self._members(workspace) if workspace else self._hatch_members(folder))
        if not found and not any(self.has(_join(folder, one)) for one in _LOCKS):
            found = self.pdm_members(folder)
            for member in found.values():
                self._add_local(member)
        for one in filter(None, (workspace, folder)):  # a member overrides the root's sources
            sources = sources_of(self.pyproject(one))
            for name in sources:
                if "workspace" not in str(sources[name]):
                    found.pop(name, None)
            found |= paths_in(sources, folder=one)
        return {name: path for name, path in found.items() if path != folder}

    def _tool_for(
        self, file: str, pyproject: Mapping[str, Any], *, pins: str, is_sandboxed: bool
    ) -> tuple[Kind, str, str]:
        """A project without a lock file may be Poetry's or PDM's, or a member of a locked workspace."""
        folder = PurePosixPath(_parent(file))
        for above in folder.parents:
            lock = _join(str(above), "uv.lock")
            member = b'= "%s" }' % os.fsencode(folder.relative_to(above))
            if self.has(lock) and member in self.read(lock):
                return "uv", lock, ""
        poetry = table(pyproject, "tool", "poetry")
        # Then Poetry is only the build back end, and would take those packages from an index.
        has_local = pins and "build-system" in pyproject and self._names_local_package(pins)
        if poetry.keys() & {"dependencies", "group"} and not has_local:
            return "poetry", file, ""
        if not pins and not table(pyproject, "tool", "uv"):
            if "source" in poetry:
                return "poetry", file, ""
            decisive = {"source"} if is_sandboxed else set(_FOREIGN_SETTINGS["pdm"])
            if table(pyproject, "tool", "pdm").keys() & decisive:
                return "pdm", file, ""
        return "pyproject", file, pins

    def _names_local_package(self, file: str) -> bool:
        """Whether a requirements file names another project by its path."""
        lines = (
            one
            for one in _lines(self.read(file), name=file)
            if not one.startswith(("-f", "--find"))
        )
        paths = (found[1].strip() for one in lines if (found := _LOCAL_PATH.fullmatch(one)))
        return any(one.startswith(".") and one.rstrip("/") != "." for one in paths)

    def _is_package(self, folder: str, pyproject: Mapping[str, Any]) -> bool:
        poetry = table(pyproject, "tool", "poetry")
        said = table(pyproject, "tool", "uv").get("package", poetry.get("package-mode"))
        if said is not None:
            return bool(said)
        is_nameless = "project" in pyproject and not table(pyproject, "project").get("name")
        if is_nameless and (
            "pdm" in table(pyproject, "tool") or self.has(_join(folder, "pdm.lock"))
        ):
            return False
        is_described = (
            "project" in pyproject or poetry or table(pyproject, "tool", "flit", "metadata")
        )
        has_backend = "build-system" in pyproject and bool(is_described)
        if has_backend and self._lacks_poetry_package(folder, pyproject):
            return False  # as `poetry install --no-root`, since it cannot be built
        return has_backend or self.has(_join(folder, "setup.py"))

    def _lacks_poetry_package(self, folder: str, pyproject: Mapping[str, Any]) -> bool:
        poetry = table(pyproject, "tool", "poetry")
        backend = str(table(pyproject, "build-system").get("build-backend", ""))
        if not backend.startswith("poetry.") or poetry.get("packages") or "build" in poetry:
            return False
        name = str(table(pyproject, "project").get("name") or poetry.get("name", ""))
        modules = {canonical(name).replace("-", "_"), name.lower().replace("-", "_")}
        places = (
            self._root / folder / below / f"{module}{suffix}"
            for below in ("", "src")
            for module in modules
            for suffix in ("", ".py")
        )
        return not any(map(os.path.lexists, places))

    def _script(self, file: str) -> Declaration:
        block = self.script_block(file)
        if not block:
            raise InvalidSpec(f"environment: {file} has no '# /// script' block")
        self._files[file] = block.encode()
        text = "\n".join(line[2:] for line in block.splitlines()[1:-1])
        self._add(f"{file}.lock")
        self._add_paths_in(file)
        self._add(_join(_parent(file), "uv.toml"))
        if table(self.pyproject(_parent(file)), "tool", "uv"):
            self._add(_join(_parent(file), PYPROJECT))
        block_table = parse_toml(text.encode(), name=f"{file}: script metadata")
        self.add_archives(_indexes_in(table(block_table, "tool", "uv")), folder=_parent(file))
        self._add_indexes(cwd=_parent(file))
        return Declaration(
            kind="script",
            file=file,
            folder=_parent(file),
            files=self._files,
            pyproject=block_table,
            is_package=False,
            local=dict(paths_in(sources_of(block_table), folder=_parent(file))),
        )

    def _add_requirements(self, name: str, *, cwd: str) -> None:
        if self._add(name):
            self._add_lines(_lines(self._files[name], name=name), folder=_parent(name), cwd=cwd)

    def _add_lines(self, lines: Iterable[str], *, folder: str, cwd: str) -> None:
        for line in lines:
            if found := _INCLUDE.fullmatch(line):
                if "://" not in found[4]:
                    self._add_requirements(_join(folder, found[4]), cwd=cwd)
            elif found := _LOCAL_PATH.fullmatch(line):
                for base in dict.fromkeys((cwd, folder)):
                    if line.startswith(("-f", "--find-links")):
                        self.add_archives([found[1].strip()], folder=base)
                    else:
                        self._add_local(_join(base, found[1].strip()))

    def _add_conda(self, file: str) -> None:
        import yaml

        self._add(file)
        try:
            document = yaml.safe_load(self._files[file])
        except yaml.YAMLError as error:
            raise InvalidSpec(f"{file}: {' '.join(str(error).split())}") from None
        listed = document.get("dependencies") if isinstance(document, dict) else None
        if not isinstance(listed, list):
            raise InvalidSpec(f"environment: {file} has no list of conda dependencies")
        for entry in listed:
            if isinstance(entry, dict) and isinstance(lines := entry.get("pip"), list):
                self._add_lines(map(str, lines), folder=_parent(file), cwd=_parent(file))

    def _add_indexes(self, *, cwd: str) -> None:
        """The packages in local indexes, which any of the collected settings of uv may name."""
        for name, data in list(self._files.items()):
            if (file := PurePosixPath(name).name) in (PYPROJECT, "uv.toml"):
                with contextlib.suppress(ValueError):
                    document = tomllib.loads(data.decode("utf-8-sig"))
                    uv = table(document, "tool", "uv") if file == PYPROJECT else document
                    for folder in dict.fromkeys((_parent(name), cwd)):
                        self.add_archives(_indexes_in(uv), folder=folder)

    def add_archives(self, indexes: Iterable[str], *, folder: str) -> Mapping[str, bytes]:
        """Collect the packages of those indexes that are in the project. Returns all files so far."""
        for index in indexes:
            path = _join(folder, index.removeprefix("file:"))
            if "://" in index or f"{path}/".startswith(("/", "../")):
                continue
            if path.endswith(".html") and self._add(path):
                path = _parent(path)
            for name in (path, *self._glob(path, "*"), *self._glob(path, "*/*")):
                if name.endswith(_ARCHIVES):
                    self._add(name)
        return self._files

    def _add_paths_in(self, name: str) -> None:
        for path in dict.fromkeys(_TOML_PATH.findall(self._files[name])):
            self._add_local(_join(_parent(name), os.fsdecode(path)))

    def _add_local(self, name: str) -> None:
        """A local dependency: an archive, a folder of archives or a package's source."""
        if name.startswith(("/", "../")) or name == "..":
            return  # the installer reports it, unless the worker has it
        if name.endswith(_ARCHIVES):
            self._add(name)
        elif any(self.has(_join(name, one)) for one in _METADATA):
            self._add_package(name)
        elif os.path.isdir(self._root / name):  # noqa: PTH112 - never raises
            for archive in self._glob(name, "*"):
                if archive.endswith(_ARCHIVES):
                    self._add(archive)

    def _add_package(self, folder: str) -> None:
        if folder in self._packages:
            return
        self._packages.add(folder)
        for name in _METADATA:
            self._add(_join(folder, name))
        pyproject = self.pyproject(folder)
        if pyproject:
            self._add_paths_in(_join(folder, PYPROJECT))
        for pattern in table(pyproject, "tool", "uv", "workspace").get("members", ()):
            for member in self._glob(folder, str(pattern)):
                self._add_local(member)
        for member in self._hatch_members(folder):
            self._add_local(member)
        project = table(pyproject, "project")
        if not project or {"dependencies", "optional-dependencies"} & {*project.get("dynamic", ())}:
            for pattern in ("*requirements*", "*requirements*/*"):  # what build backends read
                for name in self._glob(folder, pattern):
                    self._add(name)
            for name in _named_files(table(pyproject, "tool")):
                self._add(_join(folder, name))

    def _glob(self, folder: str, pattern: str) -> list[str]:
        if not pattern.strip("./") or pattern.startswith(("/", "..")):
            return []
        found = (self._root / folder).glob(pattern)
        return sorted(os.path.relpath(path, self._root) for path in found)


def _indexes_in(uv: Mapping[str, Any]) -> Iterator[str]:
    """The places where these settings of uv look for packages."""
    for settings in (uv, table(uv, "pip")):
        for key in ("find-links", "index", "index-url", "extra-index-url"):
            value = settings.get(key, [])
            for one in value if isinstance(value, list) else [value]:
                if isinstance(place := one.get("url") if isinstance(one, dict) else one, str):
                    yield place


def _named_files(tool: Mapping[str, Any]) -> list[str]:
    """The files from which setuptools reads dynamic dependencies."""
    dynamic = table(tool, "setuptools", "dynamic")
    optional = table(dynamic, "optional-dependencies")
    entries = [table(dynamic, "dependencies"), *(table(optional, name) for name in optional)]
    files = [entry.get("file", []) for entry in entries]
    return [str(name) for one in files for name in (one if isinstance(one, list) else [one])]


def _kind_of(file: str) -> Kind:
    name = PurePosixPath(file).name
    if name in _METADATA:
        return "pyproject"
    if name.endswith(".py"):
        return "script"
    if name.endswith((".yml", ".yaml")):
        return "conda"
    if name.startswith("pylock.") and name.endswith(".toml"):
        return "pylock"
    if name == "pdm.lock":
        return "pdm"
    if name in ("uv.lock", "poetry.lock"):
        return "uv" if name == "uv.lock" else "poetry"
    if name.endswith((".txt", ".in", ".pip")) or "requirements" in name:
        return "requirements"
    raise InvalidSpec(
        f"environment: Titan cannot build an environment from {file}",
        hint="for other package managers, use `setup`",
    )


def _lines(data: bytes, *, name: str) -> tuple[str, ...]:
    return requirements.lines_of(readable(decode(data, name=name, keep_bytes=True)))


def _join(folder: str, name: str) -> str:
    return os.path.normpath(PurePosixPath(folder, name))


def _excludes(requires: str, version_file: bytes) -> bool:
    """Whether a range of Python versions (PEP 440) lacks every release of the pinned minor version."""
    if not (found := re.search(rb"(?m)^\s*(?:cpython[@-]?)?3\.(\d+)", version_file)):
        return False
    pinned = int(found[1])
    for sign, minor, rest in re.findall(r"(?<!!)([<>=~]=?)\s*3\.(\d+)([.\d*]*)", requires):
        has_least = sign[0] != "<"
        has_most = sign[0] in "<=" or (sign == "~=" and rest)
        most = int(minor) - (sign == "<" and rest in ("", ".0"))
        if (has_least and pinned < int(minor)) or (has_most and pinned > most):
            return True
    return False


def _parent(name: str) -> str:
    return str(PurePosixPath(name).parent)


def _foreign_settings(pyproject: Mapping[str, Any]) -> tuple[str, ...]:
    return tuple(
        f"[tool.{tool}.{key}]"
        for tool, keys in _FOREIGN_SETTINGS.items()
        for key in keys
        if table(pyproject, "tool", tool).get(key)
    )
