"""The starter jobs that `titan init` writes for one folder, chosen by the project files in it.

A job installs the declared dependencies and runs the usual test command of its kind of project. Task
runners and CI workflows are never interpreted: the user edits the result.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from titan.errors import InvalidSpec
from titan.files.text_files import read_text
from titan.project.environment import DECLARING_FILES, Declaration, find_declaration
from titan.project.outside_packages import needed_packages
from titan.project.toml_files import table
from titan.spec.environments import AUTO, EnvironmentSpec

TEST_NAMES: Final = ("test", "tests", "testing", "dev")  # of extras and groups, by preference
MAKEFILES: Final = ("GNUmakefile", "makefile", "Makefile")
_TEST_REQUIREMENTS: Final = tuple(
    form.format(name)
    for name in TEST_NAMES
    for form in (
        "requirements-{}.txt",
        "requirements_{}.txt",
        "{}-requirements.txt",
        "requirements/{}.txt",
        "{}/requirements.txt",
    )
)
_NODE_INSTALLS: Final = {
    "package-lock.json": "npm ci",
    "pnpm-lock.yaml": "pnpm install --frozen-lockfile",
    "yarn.lock": "yarn install --frozen-lockfile",
    "package.json": "npm install",
}
_PYTEST_FILE: Final = re.compile(r"(?:^|/)(?:test_[^/]*|[^/]*_test|conftest)\.py$")
_MAKE_TARGETS: Final = re.compile(r"^(\w[^:=#\n]*)::?(?![:=])", re.MULTILINE)


class StarterJob(NamedTuple):
    """A job, with the project file that it comes from and the YAML fields that prepare it."""

    id: str
    source: str
    fields: dict[str, Any]
    command: str
    is_placeholder: bool = False  # no tests were found


def jobs_in(top: Path, below: str, *, names: Sequence[str]) -> list[StarterJob]:
    """Return the jobs for the folder `below`, which is empty or ends in "/" and has the files `names`."""
    folder = top / below
    declaration = declaration_in(folder)
    python = _python_job(folder, declaration, below=below, names=names)
    dbt = _dbt_job(folder, declaration, below=below) if "dbt_project.yml" in names else None
    node = _node_job(folder, below=below) if "package.json" in names else None
    jobs = [job for job in (python, dbt, node) if job is not None]
    tests = [job for job in jobs if not job.is_placeholder]
    make = _make_job(folder)
    if make and not tests and not (make.is_placeholder and jobs):
        fields = {key: value for job in jobs for key, value in job.fields.items()}
        tests = [make._replace(fields=fields)]
    return [job._replace(command=_in_folder(below, job.command)) for job in tests or jobs]


def declaration_in(folder: Path) -> Declaration | None:
    """Return what `environment: auto` would install in this folder, if anything."""
    if not any((folder / name).is_file() for name in DECLARING_FILES):
        return None
    try:
        return find_declaration(folder, EnvironmentSpec())
    except InvalidSpec as error:
        if error.hint:  # a pyproject.toml that only configures tools
            return None
        raise


def _in_folder(below: str, command: str) -> str:
    return f"cd {shlex.quote(f'./{below[:-1]}')} && {command}" if below else command


def _python_job(
    folder: Path, declaration: Declaration | None, *, below: str, names: Sequence[str]
) -> StarterJob | None:
    test_file = next(filter(_PYTEST_FILE.search, names), None)
    if declaration is None:
        if test_file is None:
            return None
        return StarterJob("test", test_file, {"requirements": ["pytest"]}, "python -m pytest")
    fields, has_pytest = _test_environment(folder, declaration, below=below)
    if "manage.py" in names and not has_pytest:
        return StarterJob("test", declaration.file, fields, "python manage.py test")
    modules = [] if test_file else [name for name in ("test.py", "tests.py") if name in names]
    is_configured = "pytest.ini" in names or table(declaration.pyproject, "tool", "pytest")
    if not (test_file or modules or is_configured):
        command = "python -m compileall -q ."
        return StarterJob("main", declaration.file, fields, command, is_placeholder=True)
    if not has_pytest:
        fields["requirements"] = ["pytest"]
    return StarterJob("test", declaration.file, fields, " ".join(("python -m pytest", *modules)))


def _test_environment(
    folder: Path, declaration: Declaration, *, below: str
) -> tuple[dict[str, Any], bool]:
    """Return the fields that install a project with its test packages, and whether pytest is one."""
    selection = _test_selection(declaration)
    wanted = EnvironmentSpec(extras=selection.get("extras", ()), groups=selection.get("groups", ()))
    has_pytest = "pytest" in needed_packages(folder, declaration, wanted)
    options: dict[str, Any] = {key: list(chosen) for key, chosen in selection.items()}
    if declaration.kind != "poetry" and table(declaration.pyproject, "tool", "uv", "workspace"):
        options["all_packages"] = True
    source = below[:-1] or AUTO
    fields: dict[str, Any] = {"environment": {"from": source, **options} if options else source}
    listed = next((name for name in _TEST_REQUIREMENTS if (folder / name).is_file()), None)
    if listed and not has_pytest:
        text = read_text(folder / listed)
        has_pytest = re.search(r"(?m)^pytest\b", text) is not None
        # `requirements` is cached, but takes no options, no paths and no package beside the file.
        if has_pytest and not re.search(r"(?m)^[-.]", text):
            fields["requirements"] = below + listed
        else:
            fields["setup"] = _in_folder(below, f"python -m pip install -r {listed}")
    return fields, has_pytest


def _test_selection(declaration: Declaration) -> dict[str, tuple[str, ...]]:
    """Select the first dependency group or extra that has one of the `TEST_NAMES`."""
    if declaration.kind in ("requirements", "conda", "pylock"):
        return {}
    places = [("groups", "dependency-groups"), ("extras", "project.optional-dependencies")]
    if declaration.kind == "poetry":
        places += [("groups", "tool.poetry.group"), ("extras", "tool.poetry.extras")]
    for name in TEST_NAMES:
        for key, place in places:
            if name in table(declaration.pyproject, *place.split(".")):
                return {key: (name,)}
    return {}


def _dbt_job(folder: Path, declaration: Declaration | None, *, below: str) -> StarterJob:
    fields: dict[str, Any] = {"environment": below[:-1] or AUTO} if declaration else {}
    packages = needed_packages(folder, declaration, EnvironmentSpec()) if declaration else ()
    if not any(name.startswith("dbt-") for name in packages):
        profiles = folder / "profiles.yml"
        adapter = profiles.is_file() and re.search(r"\btype: *[\"']?(\w+)", read_text(profiles))
        fields["requirements"] = [f"dbt-{adapter[1]}" if adapter else "dbt-core"]
    has_packages = any((folder / name).is_file() for name in ("packages.yml", "dependencies.yml"))
    command = "dbt deps && dbt build" if has_packages else "dbt build"
    return StarterJob("dbt", "dbt_project.yml", fields, command)


def _node_job(folder: Path, *, below: str) -> StarterJob:
    lock = next(name for name in _NODE_INSTALLS if (folder / name).is_file())
    install = _NODE_INSTALLS[lock]
    program = install.split()[0]
    try:
        package = json.loads(read_text(folder / "package.json"))
    except ValueError as error:
        raise InvalidSpec(f"{folder / 'package.json'}: {error}") from None
    scripts = table(package, "scripts") if isinstance(package, dict) else {}
    key = [below + name for name in dict.fromkeys(("package.json", lock))]
    fields = {"setup": {"run": _in_folder(below, install), "key": key}}
    if "test" in scripts and "no test specified" not in str(scripts["test"]):  # from `npm init`
        return StarterJob(f"{program}-test", "package.json", fields, f"{program} run test")
    command = f"{program} run build" if "build" in scripts else "node --version"
    return StarterJob(f"{program}-main", "package.json", fields, command, is_placeholder=True)


def _make_job(folder: Path) -> StarterJob | None:
    name = next((name for name in MAKEFILES if (folder / name).is_file()), None)
    if name is None:
        return None
    targets = " ".join(_MAKE_TARGETS.findall(read_text(folder / name, keep_bytes=True))).split()
    for target in ("test", "tests", "check"):
        if target in targets:
            return StarterJob(target, name, {}, f"make {target}")
    return StarterJob("build", name, {}, "make", is_placeholder=True)
