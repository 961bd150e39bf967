"""Standard input and outputs of a command that runs elsewhere: what is sent, what has to be told."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from titan.errors import LimitExceeded, UserError
from titan.limits import BUNDLE_BYTES_MAX, MIB
from titan.spec.version_gates import Since

if TYPE_CHECKING:
    from titan.cli.submit.work import Work
    from titan.sdk import AsyncClient
    from titan.sdk.jobs.packing import Project

_PLACE: Final = ".titan/stdin"  # in the folder of the job


def given_to_stdin() -> bytes:
    """All of this command's standard input. Raises `LimitExceeded`."""
    data = sys.stdin.buffer.read(BUNDLE_BYTES_MAX + 1)
    if len(data) > BUNDLE_BYTES_MAX:
        raise LimitExceeded(
            f"standard input has more than {BUNDLE_BYTES_MAX // MIB} MiB",
            hint="store it with `titan artifacts publish KEY FILE`, and fetch it in the job",
        )
    return data


async def prepared(
    client: AsyncClient, work: Work, given: bytes | None, *, is_attached: bool, is_single: bool
) -> tuple[Project | None, dict[str, Any]]:
    """What travels with the job, and the fields of its declaration about streams and edition."""
    from titan.project.edition import edition_for
    from titan.sdk.jobs.packing import Project
    from titan.sdk.stored_project import EXTERNAL_LIST
    from titan.spec import editions
    from titan.spec.edition_rules import Rule

    how: dict[str, Any] = {}
    tells = is_attached and _go_apart()
    tells_files, has_out = is_attached, "artifacts" in work.how
    if tells or tells_files or given is not None:
        version = await client._transport.cluster_version()
        if given is not None and version < Since.STANDARD_STREAMS:
            raise UserError("--stdin needs newer masters", hint="upgrade all of them")
        if version >= Since.STANDARD_STREAMS:
            # Older workers would name the files of --out too.
            tells_files = tells_files and (not has_out or version >= Since.CALL_FILES)
            asked = {"tells_stderr": tells, "tells_files": tells_files}
            how = {name: True for name, is_asked in asked.items() if is_asked}
        if tells_files and is_single and not has_out and version >= Since.FAILED_ARTIFACTS:
            how["keeps_files"] = True
    beside = dict(work.inputs.files)
    if external := work.inputs.external:  # so that `titan rerun --code` keeps them
        beside[EXTERNAL_LIST] = b"\0".join(map(os.fsencode, external))
    if given is not None:
        beside[_PLACE] = given
        how["stdin"] = _PLACE
    script: Path | None = work.how.get("filename")
    # A script belongs to its own project, which need not be that of the working directory.
    edition = edition_for(Path.cwd() if script is None else script.parent)
    how["edition"] = edition if Rule.INHERITED_EDITION.applies(edition) else editions.FIRST
    if work.folder is not None:
        return Project(work.folder, beside), how
    if script is None:
        return Project(None, beside), how
    return Project(script.parent, {**beside, script.name: script}, is_whole=False), how


def _go_apart() -> bool:
    """Whether standard output and error lead to different places. In one place their order counts."""
    try:
        out, err = (os.fstat(stream.fileno()) for stream in (sys.stdout, sys.stderr))
    except (OSError, ValueError):  # one of them is closed
        return True
    return (out.st_dev, out.st_ino) != (err.st_dev, err.st_ino)
