"""A temporary copy of the checkout and its environment, so that no fault touches the checkout.

`PYTHONPATH` would not do, because it does not reach jobs, sandboxes or the warden.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from importlib.util import cache_from_source
from pathlib import Path

from tests.mutants.table import CHECKOUT


@contextlib.contextmanager
def copy_of_checkout() -> Iterator[tuple[Path, Path]]:
    """Yield the copy, which has the uncommitted changes too, and the Python that imports it."""
    if sys.prefix == sys.base_prefix:
        sys.exit("error: run this with the Python of the checkout's .venv")
    with tempfile.TemporaryDirectory(prefix="mutants-", dir="/tmp") as name:
        root = Path(name).resolve()
        root.chmod(0o755)  # The tests of isolation run jobs as other users.
        _copy_sources(root)
        _copy_environment(root)
        python = root / ".venv/bin/python"
        ask = [python, "-I", "-c", "import titan; print(titan.__file__, end='')"]
        if (found := subprocess.check_output(ask, text=True)) != f"{root}/titan/__init__.py":
            sys.exit(f"error: the copy imports {found}; install Titan with `pip install -e .`")
        yield root, python


def _copy_sources(root: Path) -> None:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=CHECKOUT, text=True).split("\0")
    bytecode = [cache_from_source(name) for name in names if name.endswith(".py")]
    for name in (*names, *bytecode):
        if (CHECKOUT / name).is_file():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(CHECKOUT / name, root / name)


def _copy_environment(root: Path) -> None:
    venv = root / ".venv"
    link = ["cp", "-al", f"{sys.prefix}/.", venv]
    if subprocess.run(link, stderr=subprocess.DEVNULL, check=False).returncode:
        shutil.rmtree(venv, ignore_errors=True)  # Hard links cannot cross file systems.
        shutil.copytree(sys.prefix, venv, symlinks=True)
    for path in (venv / "bin/titan", *venv.glob("lib/*/site-packages/*titan*.pth")):
        text, mode = path.read_text(), path.stat().st_mode
        path.unlink()  # Writing to a hard link would change the original.
        path.write_text(text.replace(os.fspath(CHECKOUT), os.fspath(root)))
        path.chmod(mode)
