"""`TitanJob` as Titan v1 meant it: arguments split at blanks alone, and a folder that scripts may share."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from titan import sdk
from titan.files.text_files import read_text
from titan.sdk.jobs.shared_folder import python_script, shell_script


class TitanJob(sdk.TitanJob):
    """A v1-compatible job. An `args` string is split at whitespace, ignoring quotes."""

    def __init__(
        self,
        job_id: str,
        filename: str | Path | None = None,
        job_type: str = "RUN_PAYLOAD",
        args: str | list[object] | None = None,
        *rest: Any,
        **more: Any,
    ) -> None:
        words = args.split() if isinstance(args, str) else args
        super().__init__(job_id, filename, job_type, words, *rest, **more)
        if filename is None or job_type != "RUN_PAYLOAD" or self.is_archive or self.bundle:
            return
        script = Path(filename)
        if script.suffix == ".py":
            self.filename, self.script_content = (
                None,
                python_script(script.name, script.read_bytes()),
            )
        elif script.suffix == ".sh":
            self.filename, self.script_content = None, shell_script(read_text(script))
