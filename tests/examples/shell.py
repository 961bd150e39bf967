"""Runs a line of the documentation as a reader's shell would."""

from __future__ import annotations

import re
import shlex
import signal
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path

from tests.cluster import forks
from tests.cluster.cluster import written

_PLAIN_COMMAND = re.compile(r'(?:titan |python (?=\S+\.py\b))[\w\s"=:/.#-]+')


def run_line(
    line: str, *, cwd: Path, env: Mapping[str, str], timeout_s: float, merges_stderr: bool = False
) -> tuple[int, str, str]:
    """The exit code, stdout and stderr. A `titan` command or a script that needs no shell is a fork."""
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        how = {"stdout": out, "stderr": out if merges_stderr else err, "env": env, "cwd": cwd}
        if _PLAIN_COMMAND.fullmatch(line):
            process = forks.spawn(shlex.split(line, comments=True)[1:], **how)
        else:
            argv = ["bash", "-o", "pipefail", "-c", line]
            process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, **how)
        try:
            code = process.wait(timeout_s)
        finally:
            process.send_signal(signal.SIGKILL)
            process.wait()
        return code, written(out), written(err)
