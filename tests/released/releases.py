"""The examples and manual of the latest release, from git, and a reader who runs them with today's code.

Exit codes and results must be those of the release. Warnings, notes and hints may change.
"""

from __future__ import annotations

import atexit
import functools
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

from tests.cluster.cluster import Cluster
from tests.cluster.test_upgrade import LATEST, extract
from tests.examples import manual

_PATHS = ("examples", "docs/*.md", "tests/examples", "README.md", "ARCHITECTURE.md", "LICENSE")
_ADVICE = re.compile(r"^(?:\S+ +\| )?(?:warning|note|hint|titan): .*\n", re.MULTILINE)
# What a guide shows, and what stands in its place since a change that has its upgrade step.
_ANNOUNCED: dict[str, str] = {}
_VERSION = r"(?<=cluster \w{16}, version )\d+"


@functools.cache
def released_files() -> Path:
    """Return a folder with the release's examples and manual, and without its `titan` package."""
    folder = Path(tempfile.mkdtemp(prefix="titan-released-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    extract(LATEST, folder, _PATHS)
    return folder


def released_pages() -> dict[str, str]:
    """Return the absolute path of each page, which `manual` accepts in place of today's page."""
    docs = released_files() / "docs"
    return {str(path.relative_to(docs)): str(path) for path in sorted(docs.rglob("*.md"))}


class Reader(manual.Reader):
    """Compares everything that a guide shows except advice, versions and the report of `titan init`."""

    def check(self, command: str, shown: str | None, *, where: str) -> None:
        is_compared = shown is not None and not command.startswith("titan init")
        shown = re.sub(_VERSION, "…", shown or "")
        for released, today in _ANNOUNCED.items():
            shown = shown.replace(released, today)
        super().check(command, _ADVICE.sub("", shown) if is_compared else None, where=where)

    def run(self, command: str) -> tuple[int, str]:
        code, printed = super().run(command)
        return code, _ADVICE.sub("", printed)

    def output(self, command: str) -> str:
        """Run a command that must succeed, and return what it printed."""
        code, printed = self.run(command)
        assert code == 0, f"{command}\n{printed}"
        return printed


def reader_on(cluster: Cluster, folder: Path) -> Reader:
    env = {
        **os.environ,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "TITAN_MASTERS": cluster.addresses[0],
    }
    return Reader(folder, env=env, places={})
