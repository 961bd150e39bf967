"""`titan checkout`: a job's folder and command on this machine, built by the worker's own code."""

from __future__ import annotations

import asyncio
import os
import shlex
import shutil
import stat
import sys
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from titan.api.attempts import assignment_number
from titan.cli import ask, output
from titan.cli.options import client_options
from titan.cli.submit.local_files import note
from titan.cli.targets import about, complete_job, found_job, target_named
from titan.errors import UserError
from titan.ids import Digest
from titan.spec import sealed
from titan.spec.file_names import named
from titan.spec.isolation import needs_provisioning

if TYPE_CHECKING:
    from titan.exec.blobs.cache import FileCache
    from titan.sdk import AsyncClient
    from titan.spec.model import JobSpec
    from titan.wire.messages import RunAttempt

PRIVATE: Final = Path(".titan/job")  # what a worker keeps beside the job's folder
_SCRIPT: Final = Path(".titan/run")
_PYTHON: Final = '"${PYTHON:-python3}"'
_UNBOUNDED: Final = 1 << 62


@click.command()
@click.argument("what", nargs=-1, metavar="[RUN] JOB", shell_complete=complete_job)
@click.argument("folder", metavar="DIR", type=click.Path(file_okay=False, path_type=Path))
@click.option("--run", "in_run", default="", metavar="RUN", help="The run that has the job.")
@click.option("--attempt", type=click.IntRange(min=1), metavar="N",
              help="Use the code of this attempt.  [default: the latest]")  # fmt: skip
@client_options(json=True)
def checkout(*, what: tuple[str, ...], folder: Path, in_run: str, attempt: int | None) -> None:
    """Reproduce a job's folder and command locally.

    Downloads the job's code, input artifacts and checkpoint into DIR, which must be new or empty.
    The script DIR/.titan/run runs the job with its arguments and variables, in your own Python
    environment but with the checked-out code. Secrets, sealed files and the values of `env_file` are
    left out: provide them yourself.

    \b
    Examples:
      titan checkout train debug && debug/.titan/run
    """
    target, place = target_named(what, in_run=in_run), folder.resolve()
    if folder.exists() and any(folder.iterdir()):
        raise UserError(f"{folder} is not empty", hint="name a new folder")

    async def work(client: AsyncClient) -> tuple[RunAttempt, str]:
        from titan.sdk.logs import numbered_attempt
        from titan.wire.messages import DescribeJob, RunAttempt

        job = await found_job(client, target)
        number = None if attempt is None else assignment_number(job, attempt)
        wanted = DescribeJob(run=job.run, job=job.id, attempt=numbered_attempt(job, number))
        order = await client._session.ask(wanted, RunAttempt)
        if order.spec.type not in ("run", "service") or _has_instances(order):
            raise UserError(f"job '{job.id}' runs no command itself", hint=f"titan jobs {job.run}")
        await build(client, order, place)
        return order, job.command

    order, command = ask.run(about(target, work))
    _report(order, folder, command=command)


def _has_instances(order: RunAttempt) -> bool:
    from titan.spec.conditions import is_foreach

    return is_foreach(order.spec) or bool(order.spec.result_from)


def _secrets_of(spec: JobSpec) -> list[str]:
    return [*spec.secrets, *sealed.names_in(spec.env)]


def _report(order: RunAttempt, folder: Path, *, command: str) -> None:
    spec, script, secrets = order.spec, folder / _SCRIPT, _secrets_of(order.spec)
    if output.wants_json():
        about = {"run": order.run, "job": spec.id, "code": order.bundle, "command": command}
        output.print_json(about | {"script": str(script), "secrets": secrets})
        return
    output.say(f"checked out {order.run}/{spec.id}: {command}")
    output.say(f"to run it: {shlex.quote(str(script))}")
    if secrets:
        note(f"secrets are left out; export {', '.join(secrets)}")
    if spec.isolation != "process":
        note(f"the job ran in {spec.image or 'a sandbox'}; the script runs without isolation")
    if needs_provisioning(spec):
        note("the script does not build the job's `environment` or run its `setup`")
    if packages := spec.requirements_file or ", ".join(spec.requirements):
        note(f"the script installs nothing; the job had {packages}")


class _Blobs:
    """The cluster as a `BlobSource`. The client resumes broken downloads itself."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def wait_ready(self) -> None:
        """A client connects on demand."""

    async def fetch(self, digest: Digest, *, offset: int) -> AsyncIterator[bytes]:
        """Yield the blob from `offset`."""
        from titan.wire.messages import GetBlob

        def request() -> GetBlob:
            return GetBlob(digest=digest, offset=offset)

        async for piece in self._client._session.transport.stream(request):
            if isinstance(piece, bytes):
                offset += len(piece)
                yield piece


async def build(
    client: AsyncClient, order: RunAttempt, folder: Path, *, project: Path | None = None
) -> None:
    """Fill the folder, or leave it empty. A local `project` takes the place of the job's code."""
    from titan.exec.blobs.cache import FileCache

    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".titan-", dir=folder) as scratch:
        files, blobs = Path(scratch, "files"), Path(scratch, "blobs")
        files.mkdir()
        blobs.mkdir()
        cache = FileCache(blobs, source=_Blobs(client), bytes_max=_UNBOUNDED)
        try:
            if project is not None:
                await asyncio.to_thread(_copy_project, project, files)
            else:
                await _unpack_code(client, order, files, archive=Path(scratch, "bundle"))
            await _place_inputs(order, files, cache)
            await _write_call(order, files, cache, folder=folder)
        finally:
            await cache.close()
        _write_script(order, files, folder=folder)
        for entry in files.iterdir():
            entry.rename(folder / entry.name)


def _copy_project(project: Path, files: Path) -> None:
    """Copy what a submission would upload."""
    from titan.project.ignore import walk

    for name, status in walk(project):
        (files / name).parent.mkdir(parents=True, exist_ok=True)
        if stat.S_ISDIR(status.st_mode):
            (files / name).mkdir(exist_ok=True)
        else:
            shutil.copy2(project / name, files / name, follow_symlinks=False)


async def _unpack_code(
    client: AsyncClient, order: RunAttempt, files: Path, *, archive: Path
) -> None:
    from titan.exec.workspaces.archives import unpack
    from titan.files.file_metadata import restore_times
    from titan.project.bundle_parts import PRIVATE_MARK, read_times
    from titan.project.private_files import sealed_content

    if order.bundle:
        await client._session.blobs.get_bundle(order.bundle, archive)
        await asyncio.to_thread(unpack, archive, files)
        if left_out := [name for name in _mtimes(files) if sealed_content(files / name)]:
            note(f"sealed files are left out: {named(sorted(left_out))}")
        for name in left_out:
            (files / name).unlink()
    if order.bundle and order.bundle_times:
        times = await read_times(order.bundle_times, client._session.blobs.load)
        known = ((name, times.get(os.fsencode(name))) for name in _mtimes(files))
        restore_times({f"{files}/{name}": time_ns for name, time_ns in known if time_ns})
        for name in _mtimes(files):
            if PRIVATE_MARK + os.fsencode(name) in times:
                (files / name).chmod((files / name).stat().st_mode & 0o700)
        folders = {it: os.fsencode(f"{os.path.relpath(it, files)}/") for it, _, _ in os.walk(files)}
        restore_times({it: times[name] for it, name in folders.items() if name in times})


def _mtimes(files: Path) -> dict[str, int]:
    from titan.exec.host.trees import below

    found = (one for one in below(files) if one.is_file(follow_symlinks=False))
    return {os.path.relpath(one.path, files): one.stat().st_mtime_ns for one in found}


async def _place_inputs(order: RunAttempt, files: Path, cache: FileCache) -> None:
    from titan.exec.files import inputs
    from titan.spec.model import optional_artifacts

    optional = optional_artifacts(order.spec)
    chosen = await inputs.choose(
        order.spec.artifacts_in, order.inputs, cache=cache, optional=optional
    )
    await inputs.place(chosen, files, cache=cache, project=_mtimes(files))
    if (files / PRIVATE.parent).is_symlink() or any(
        os.path.lexists(files / one) for one in (PRIVATE, _SCRIPT)
    ):  # nothing may be written through the job's links
        raise UserError(f"the job's own files occupy {PRIVATE.parent}")
    for name in ("checkpoint", "tmp"):
        (files / PRIVATE / name).mkdir(parents=True)
    if order.checkpoint is not None:
        await inputs.place_all(order.checkpoint, files / PRIVATE / "checkpoint", cache=cache)


async def _write_call(order: RunAttempt, files: Path, cache: FileCache, *, folder: Path) -> None:
    """The arguments of a function. `folder` is where `files` will be."""
    from titan.exec.files.call_values import large_values
    from titan.exec.functions.orders import call_of
    from titan.exec.functions.protocol import encode
    from titan.exec.launch.command_line import CALL_FILE_NAME
    from titan.spec.model import WITHHELD

    if order.spec.call is None:
        return
    if len(order.results) != len(order.spec.call.inputs):
        raise UserError("the results that this call takes are incomplete, or too large together")
    paths = {WITHHELD.digest: os.devnull}
    if WITHHELD in order.spec.call.blobs:
        note("the script cannot run: only the call's author and operators get its pickled function")
    for digest in dict.fromkeys(one.digest for one in large_values(order) if one != WITHHELD):
        async with cache.use(digest) as blob:
            await asyncio.to_thread(shutil.copyfile, blob, files / PRIVATE / digest)
        paths[digest] = str(folder / PRIVATE / digest)
    (files / PRIVATE / CALL_FILE_NAME).write_bytes(encode(call_of(order, paths)))


def _write_script(order: RunAttempt, files: Path, *, folder: Path) -> None:
    """It sets no TITAN_ATTEMPT or TITAN_MASTERS: the copy is not a job of the cluster."""
    from titan.exec.launch.command_line import COMMAND_VARIABLE

    spec, private, secrets = order.spec, folder / PRIVATE, _secrets_of(order.spec)
    variables = {
        **order.env,
        **spec.env,
        "TMPDIR": str(private / "tmp"),
        "TITAN_OUTPUT": str(private / "output"),
        "TITAN_CHECKPOINT_DIR": str(private / "checkpoint"),
        COMMAND_VARIABLE: str(folder / _SCRIPT),
    }
    lines = [
        "#!/bin/sh",
        f"# Job {spec.id} of run {order.run}. Set PYTHON to choose the interpreter.",
        f"cd {shlex.quote(str(folder))} || exit",
        *(
            f"export {name}={shlex.quote(text)}"
            for name, text in variables.items()
            if _is_name(name) and name not in secrets
        ),
        *(f': "${{{name}:?is a secret; export it}}"' for name in secrets if _is_name(name)),
        *_package_lines(spec, files, folder=folder),
        *_command_lines(spec, files, folder=folder),
    ]
    (files / _SCRIPT).write_bytes(os.fsencode("\n".join(lines) + "\n"))
    (files / _SCRIPT).chmod(0o755)


def _package_lines(spec: JobSpec, files: Path, *, folder: Path) -> list[str]:
    """Put the checked-out code ahead of any copy that the user has installed."""
    from titan.cli.debug.checkout_packages import packages_of

    packages, lines = packages_of(spec, files), []
    if packages.roots:
        roots = shlex.quote(os.pathsep.join(str(folder / one) for one in packages.roots))
        lines.append(f'export PYTHONPATH={roots}"${{PYTHONPATH:+:$PYTHONPATH}}"')
        source, layer = PRIVATE / "checkout_layer.py", folder / PRIVATE / "python"
        (files / source).write_bytes(Path(__file__).with_name(source.name).read_bytes())
        words = shlex.join(map(str, (source, layer, *(folder / one for one in packages.roots))))
        programs = shlex.quote(str(layer / "bin"))
        lines += [
            f"{_PYTHON} -E {words} || exit",
            f'[ -d {programs} ] && export PYTHON={programs}/python PATH={programs}:"$PATH"',
        ]
    if packages.scripts:
        (files / PRIVATE / "bin").mkdir()
        lines.append(f'export PATH={shlex.quote(str(folder / PRIVATE / "bin"))}:"$PATH"')
    for name, code in packages.scripts.items():
        program = files / PRIVATE / "bin" / name
        program.write_text(f'#!/bin/sh\nexec {_PYTHON} -c {shlex.quote(code)} "$@"\n')
        program.chmod(0o755)
    return lines


def _command_lines(spec: JobSpec, files: Path, *, folder: Path) -> list[str]:
    from titan.exec.launch.command_line import CALL_FILE_NAME, command

    if spec.call is not None:  # it needs a Python that has Titan
        own = shlex.quote(sys.executable)
        call = shlex.join((str(folder / PRIVATE / CALL_FILE_NAME), spec.id))
        return [
            f'[ "$PYTHON" ] || python3 -Pc "import titan.sdk" 2> /dev/null || PYTHON={own}',
            f"exec {_PYTHON} -m titan.testing.local_call {call}",
        ]
    if spec.argv or (spec.file and not (files / spec.file).is_file()):
        argv = [*(spec.argv or [os.fsencode(f"./{spec.file}")]), *spec.args]
    else:
        argv = command(spec, cwd=files, env={}, python=_PYTHON)
    words = (os.fsdecode(word).replace(f"{files}/", "./") for word in argv)
    line = " ".join(word if word == _PYTHON else shlex.quote(word) for word in words)
    return [f"exec {line} < {shlex.quote(spec.stdin)}" if spec.stdin else f"exec {line}"]


def _is_name(name: str) -> bool:
    """Whether a shell can hold the variable."""
    return name.isascii() and name.isidentifier()
