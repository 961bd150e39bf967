"""The environment of a sandboxed job: only wheels, so that its build runs no code on the worker."""

from __future__ import annotations

from titan.exec.python import installers, locks
from titan.exec.python.build_folder import BuildFolder
from titan.exec.python.builds import BuildFailed
from titan.project import requirements
from titan.project.environment import (
    PYPROJECT,
    Declaration,
    extras_of,
    groups_of,
    named_in,
    only_groups,
    requirement_lines,
)
from titan.project.toml_files import table


async def install(folder: BuildFolder, declaration: Declaration) -> None:
    """Reduce the declaration to lines that name packages in an index."""
    lines = requirement_lines(declaration, declaration.pins) if declaration.pins else []
    if declaration.kind == "requirements":
        lines = requirement_lines(declaration, declaration.file)
    elif declaration.kind == "script":
        lines = list(map(str, declaration.pyproject.get("dependencies", ())))
    elif declaration.kind == "uv":
        file = folder.scratch / "uv.txt"
        # Not --locked: to check the lock file, uv may run the project's build backend.
        safe = ("--frozen", "--offline", "--no-cache", "--python", folder.python)
        output = ("--quiet", "--no-emit-project", "--output-file", str(file))
        await folder.uv("export", *safe, *output, *locks.uv_selection(folder.wanted))
        lines = list(requirements.lines_of(folder.read(file).decode()))
    else:
        lines += _static_lines(folder, declaration)
    if local := sorted(declaration.local.keys() & {named_in(line)[0] for line in lines}):
        raise BuildFailed(f"a sandboxed job cannot install the local package {local[0]}")
    if only_wheels(lines):
        await folder.resolve("-r", folder.file_of(lines))
    project = table(declaration.pyproject, "project")
    is_checked = declaration.kind == "uv" and "--frozen" not in folder.lock_mode
    if is_checked and "dependencies" not in project.get("dynamic", ()):
        needed = folder.file_of(only_wheels(_static_lines(folder, declaration)))
        options = (
            "--quiet",
            "--no-config",
            "--no-index",
            "--no-build",
            "--python",
            folder.python,
        )
        env = {name: text for name, text in folder.env.items() if name != "UV_FIND_LINKS"}
        argv = [installers.uv_program(), "pip", "install", *options, "-r", needed]
        failure = f"{declaration.file} does not satisfy {PYPROJECT}, so run `uv lock`"
        await folder.builder.run(argv, env=env, failure=failure)


def _static_lines(folder: BuildFolder, declaration: Declaration) -> list[str]:
    project = table(declaration.pyproject, "project")
    if not project or "dependencies" in project.get("dynamic", ()):
        raise BuildFailed("a sandboxed job needs static dependencies in [project], or uv.lock")
    optional = table(project, "optional-dependencies")
    locks.check_extras(folder.wanted.extras, optional, file=declaration.file)
    wanted = folder.wanted
    if wanted.has("package") or wanted.has("all_packages"):
        raise BuildFailed("a sandboxed job cannot install workspace members")
    entries = [*project.get("dependencies", ())]
    entries += [line for name in extras_of(declaration, wanted) for line in optional.get(name, ())]
    entries = [] if only_groups(wanted) else entries
    known, groups = (
        table(declaration.pyproject, "dependency-groups"),
        groups_of(declaration, folder.wanted),
    )
    for name in groups:  # grows by the groups that they include
        if name not in known:
            raise BuildFailed(f"{declaration.file} has no dependency group {name!r}")
        included = [str(one.get("include-group")) for one in known[name] if isinstance(one, dict)]
        groups += [one for one in included if one not in groups]
        entries += [one for one in known[name] if not isinstance(one, dict)]
    return [line for entry in entries for line in requirements.lines_of(str(entry))]


def only_wheels(lines: list[str]) -> list[str]:
    """The same lines. Raises `BuildFailed` if installing one could run code."""
    try:
        requirements.check(lines)
        requirements.check_wheels_only(lines)
    except ValueError as error:
        reason = str(error).partition(";")[0]
        raise BuildFailed(f"a sandboxed job can only install wheels: {reason}") from None
    return lines
