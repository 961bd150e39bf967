"""Podman for benchmarks, with its own storage and an empty image that gets the machine's Python."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

IMAGE = "titan-bench:host"
# Many machines allow neither Podman's default limits nor its default control groups.
_OPTIONS = ("--ulimit=nofile=1024:1024", "--ulimit=nproc=1000:1000", "--pids-limit=0")


@contextlib.contextmanager
def worker_options(*folders: Path) -> Iterator[list[str]]:
    """Yield the options of a worker whose containers can also read these folders."""
    if not (shutil.which("podman") and shutil.which("runc")):
        raise SystemExit("containers need podman and runc")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as root:
        engine = ["podman", "--root", f"{root}/storage", "--runroot", f"{root}/run"]
        engine += ["--runtime", "runc", "--cgroup-manager", "cgroupfs", "--storage-driver", "vfs"]
        with tarfile.open(archive := f"{root}/image.tar", "w") as tar:
            tar.add(root, "tmp", recursive=False)
        subprocess.run([*engine, "import", archive, IMAGE], check=True, capture_output=True)
        shown = filter(Path.exists, (*map(Path, ("/usr", "/bin", "/lib", "/lib64")), *folders))
        options = (*_OPTIONS, *(f"--volume={path}:{path}:ro" for path in shown))
        yield [
            *("--container-engine", " ".join(engine), "--container-pull", "never"),
            *(f"--container-option={option}" for option in options),
        ]
