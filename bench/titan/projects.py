"""W5: `titan run` in a large project beside a project of one file. Seconds, and MiB on the masters.

Alone: `python -m bench.titan.projects W5 '{"files": 5000}'`. With `"folder": PATH`, a copy of that
project is used instead of generated files. `"is_safe": true` uses TLS. With `zstd` on the `PATH`, it
also prints a baseline for the first run.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import shlex
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from bench import program
from bench.titan.cluster import BenchCluster, bench_cluster, has_workers, versions
from titan.sdk import AsyncClient

FILE_BYTES = 10_000
FILES_PER_FOLDER = 20
MANY_JOBS = 100
TURNS = 3
SETTLE_S = 0.3  # the third copy of a blob is written after the run has finished


def _generate(folder: Path, files: int) -> None:
    chance, folders = random.Random(1), max(1, files // FILES_PER_FOLDER)
    for number in range(files):
        path = folder / f"d{number % folders}" / f"f{number}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(chance.randbytes(FILE_BYTES // 2).hex())


def _run(folder: Path, env: Mapping[str, str], *, jobs: int = 1) -> float:
    listed = [{"id": f"a{number}", "command": ["true"]} for number in range(jobs)]
    text, file = json.dumps({"name": "work", "jobs": listed}), folder / "p.yaml"
    if not file.exists() or file.read_text() != text:
        file.write_text(text)
    start = time.perf_counter()
    command = [sys.executable, "-m", "titan", "run", "p.yaml"]
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, check=False)
    assert done.returncode == 0, done
    return time.perf_counter() - start


def _baseline_s(project: Path, folder: Path) -> float:
    """Pack, write three synced copies and unpack, without an orchestrator."""
    lines = [
        f"tar -C {shlex.quote(str(project))} -c . | zstd -q -1 > 0",
        *(f"cp 0 {copy}; sync {copy}" for copy in (1, 2, 3)),
        "mkdir files; zstd -q -d < 1 | tar -C files -x",
    ]
    folder.mkdir()
    start = time.perf_counter()
    subprocess.run(["bash", "-eo", "pipefail", "-c", "\n".join(lines)], cwd=folder, check=True)
    return time.perf_counter() - start


def _masters_mib(cluster: BenchCluster) -> float:
    before, size = -1, 0
    while size != before:
        time.sleep(SETTLE_S)
        before, size = size, 0
        for path in cluster.local.data.glob("master*/**/*"):
            with contextlib.suppress(FileNotFoundError):
                size += path.stat().st_size if path.is_file() else 0
    return size / 2**20


def _figures(cluster: BenchCluster, root: Path, sizes: Mapping[str, Any]) -> program.Figures:
    tiny, large = root / "tiny", root / "large"
    tiny.mkdir()
    if "folder" in sizes:
        shutil.copytree(sizes["folder"], large, symlinks=True)
    else:
        _generate(large, sizes["files"])
    env = {**os.environ, "XDG_CACHE_HOME": str(root), "TITAN_MASTERS": ",".join(cluster.addresses)}
    edited = random.Random(1).sample(sorted(large.rglob("*.py")), TURNS)
    _run(tiny, env)
    first_s = _run(large, env)
    turns: list[dict[str, float]] = [{} for _ in range(TURNS)]
    for turn, file in zip(turns, edited, strict=True):
        before = _masters_mib(cluster)
        turn |= {"tiny_s": _run(tiny, env), "unchanged_s": _run(large, env)}
        with file.open("a") as lines:
            lines.write("\n# edited\n")
        turn |= {"edited_s": _run(large, env), "edit_mib": _masters_mib(cluster) - before}
    for turn in turns:
        turn["tiny_many_s"] = _run(tiny, env, jobs=MANY_JOBS)
        turn["many_s"] = _run(large, env, jobs=MANY_JOBS)
    middle = {key: statistics.median(turn[key] for turn in turns) for key in turns[0]}
    if shutil.which("zstd"):
        middle["first_baseline_s"] = _baseline_s(large, root / "baseline")
    return middle | {
        "first_s": first_s,
        "first_many_s": turns[0]["many_s"],  # includes the copy for the second slot
        "unchanged_ratio": middle["unchanged_s"] / middle["tiny_s"],
        "edited_ratio": middle["edited_s"] / middle["tiny_s"],
        "many_ratio": turns[0]["many_s"] / middle["tiny_many_s"],
    }


async def _measure(sizes: Mapping[str, Any]) -> program.Figures:
    async with bench_cluster(is_safe=sizes.get("is_safe", False)) as cluster:
        async with AsyncClient(cluster.addresses) as client:
            await has_workers(client)
        with tempfile.TemporaryDirectory(prefix="titan-bench-") as root:
            return await asyncio.to_thread(_figures, cluster, Path(root), sizes)


if __name__ == "__main__":
    program.main({"W5": lambda sizes: asyncio.run(_measure(sizes))}, versions=versions)
