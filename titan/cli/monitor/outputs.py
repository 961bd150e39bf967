"""`titan output`: what jobs have put out for others, and which files they have left."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import functools
import json
import sys
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

import click
import msgspec

from titan.api.operations.names import Target
from titan.cli import ask, output
from titan.cli.options import client_options
from titan.cli.targets import about, complete_job, found_job, target_named
from titan.cli.text import Styled
from titan.errors import NotFound, TransientResult
from titan.spec.call_marks import PICKLED

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.sdk import AsyncClient

_READ_AT_ONCE: Final = 16
_SHOWN_CHARS: Final = 200  # of an output among others


@click.command("output")
@click.argument("job", nargs=-1, metavar="[RUN] JOB", shell_complete=complete_job)
@click.option("--run", "in_run", default="", metavar="RUN",
              help="The run the job belongs to.  [default: the latest run with that job]")  # fmt: skip
@click.option("--stream", "is_streamed", is_flag=True,
              help="Print a generator task's items as they arrive, as JSON lines.")  # fmt: skip
@client_options(json=True)
def output_command(*, job: tuple[str, ...], in_run: str, is_streamed: bool) -> None:
    """Print a job's output value.

    The output is the value that the job wrote to $TITAN_OUTPUT or set from Python. With only
    RUN, prints the outputs of all its jobs. --json also lists artifacts. A result without a JSON
    value, such as a pickle, is written as it is stored, but only to a file or pipe.

    \b
    Examples:
      titan output RUN count
    """
    target = target_named(job, in_run=in_run, may_be_run=not is_streamed)
    if is_streamed:
        ask.run(about(target, functools.partial(print_items, target=target)))
        return

    async def work(client: AsyncClient) -> list[dict[str, Any]]:
        if target.job:
            return [await _read(client, await found_job(client, target))]
        return await _of_run(client, target.run)

    found = ask.run(about(target, work))
    for part, what in (("output", "output"), ("files", "list of files")):
        if jobs := [one["job"] for one in found if part in one.get("expired", ())]:
            output.say(f"the {what} of these jobs has expired: {', '.join(jobs)}", err=True)
    if output.wants_json():
        rows = [_for_json(one) for one in found]
        output.print_json(rows[0] if target.job else rows)
    elif target.job:
        _print(found[0])
    else:
        lines = [_line(one) for one in found]
        output.print_table(("job", "output", "#files"), lines, empty="no job has an output")


async def _of_run(client: AsyncClient, run: str) -> list[dict[str, Any]]:
    jobs, found = await client._session.jobs(run), []
    read = _read_kept if (await client.runs.get(run)).files_expired else _read
    for at in range(0, len(jobs), _READ_AT_ONCE):
        found += await asyncio.gather(*(read(client, one) for one in jobs[at : at + _READ_AT_ONCE]))
    return [one for one in found if one["output"] is not None or one["files"] or "expired" in one]


def _line(found: dict[str, Any]) -> tuple[str, str, str]:
    shown = {"output": _text(found["output"])[:_SHOWN_CHARS], "files": str(len(found["files"]))}
    shown |= dict.fromkeys(found.get("expired", ()), "(expired)")
    return found["job"], shown["output"], shown["files"]


async def _output(client: AsyncClient, job: JobView) -> Any:
    try:
        value = await client._session.outputs.stored(job.id, job.run)
    except TransientResult as error:
        output.say(str(error), err=True)
        return None
    return _decoded(value) if isinstance(value, bytes) else value


class _Opaque(bytes):
    """A result that only Python can read. Scripts get it as it is stored, such as to save a pickle."""


def _decoded(data: bytes) -> Any:
    """A function's result as plain data. Bytes that it has returned are printed like a script's."""
    from titan.calls.pickles import load_plain
    from titan.calls.plain_outputs import is_encoded, plain_of
    from titan.calls.values import bytes_in_result

    if not is_encoded(data):
        return data
    if (is_pickled := data.startswith(PICKLED)) and output.wants_json():
        return _Opaque(data)
    try:
        return load_plain(data) if is_pickled else json.loads(json.dumps(plain_of(data)))
    except ValueError:
        found = bytes_in_result(data)
        return _Opaque(data) if found is None else found


def _why_opaque(job: str) -> str:
    from titan.calls.plain_outputs import why_no_json

    return why_no_json(job)


async def _read(client: AsyncClient, job: JobView) -> dict[str, Any]:
    value, files = await asyncio.gather(
        _output(client, job), client.jobs.artifacts(job.id, run=job.run)
    )
    return _row(job, value, files)


async def _read_kept(client: AsyncClient, job: JobView) -> dict[str, Any]:
    """Of a run whose files have expired. `expired` names the parts that were too large for its record."""
    value, files, expired = None, [], ["output", "files"]
    with contextlib.suppress(NotFound):
        value = await _output(client, job)
        expired.remove("output")
    with contextlib.suppress(NotFound):
        files = await client.jobs.artifacts(job.id, run=job.run)
        expired.remove("files")
    return _row(job, value, files) | ({"expired": expired} if expired else {})


def _row(job: JobView, value: Any, files: Sequence[Any]) -> dict[str, Any]:
    left = [{"path": file.path, "size": file.size, "digest": file.digest} for file in files]
    return {"run": job.run, "job": job.id, "state": job.state, "output": value, "files": left}


def _for_json(found: dict[str, Any]) -> dict[str, Any]:
    """Bytes are base64, as those of keys. `base64_at` points to those inside the output."""
    if not isinstance(found["output"], bytes):
        places = list(_bytes_in(found["output"]))
        return found | {"base64_at": places} if places else found
    return found | {"output": base64.b64encode(found["output"]).decode(), "encoding": "base64"}


def _bytes_in(value: object, place: str = "") -> Iterator[str]:
    """The JSON Pointer (RFC 6901) of each part that JSON has as base64."""
    if isinstance(value, bytes | bytearray | memoryview):
        yield place
    elif isinstance(value, dict | list | tuple | set | frozenset):
        for key, one in value.items() if isinstance(value, dict) else enumerate(value):
            if not isinstance(one, str | int | float):
                name = str(key).replace("~", "~0").replace("/", "~1")
                yield from _bytes_in(one, f"{place}/{name}")


def _print(found: dict[str, Any]) -> None:
    value, job = found["output"], found["job"]
    if value is None:
        how = (
            ""
            if found["files"] or found["state"] != "COMPLETED"
            else "; a job writes it to the file $TITAN_OUTPUT"
        )
        output.say(f"{job} is {found['state']} and has no output{how}", err=True)
    elif isinstance(value, _Opaque):
        is_piped = not sys.stdout.isatty()
        then = "writing its stored bytes" if is_piped else "redirect it to save its stored bytes"
        output.say(f"{_why_opaque(job)}; {then}", err=True)
        if is_piped:
            output.print_data(value)
    elif isinstance(value, bytes):
        output.print_data(value)
    else:
        output.print_data(f"{_text(value).rstrip(chr(10))}\n")
    for file in found["files"]:
        name = f"{job}:{file['path']} --run {found['run']}"
        output.say(
            Styled(f"it produced an artifact: titan artifacts get {name}{output.here()}", "dim"),
            err=True,
        )


def _text(value: Any) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, bytes):
        return f"{len(value)} bytes" + ", pickled" * value.startswith(PICKLED)
    try:
        return "" if value is None else json.dumps(value, ensure_ascii=False)
    except (TypeError, ValueError):  # from a pickle, such as a set
        return repr(value)


# `titan output --stream`: the items of a generator task, as JSON lines.


async def print_items(client: AsyncClient, *, target: Target) -> None:
    """Until the job has finished. Bytes are base64, and arrays are lists."""
    job = await found_job(client, target)
    # A command lacks the user's classes, and prints only plain data.
    client._session.unpickles = False
    has_told = False
    async for item in client.stream(job.run, job.id):
        if not has_told and list(_bytes_in(item)):  # a line is the item, with no room for a mark
            output.say("note: bytes in these items are printed as base64", err=True)
            has_told = True
        plain = msgspec.to_builtins(item, enc_hook=_plain, str_keys=True)
        output.print_data(json.dumps(plain, ensure_ascii=False) + "\n")


def _plain(value: object) -> object:
    return value.tolist() if hasattr(value, "tolist") else str(value)
