"""Baselines for W1 to W4 in one process, without an orchestrator.

The durable baseline hashes each large value once and writes three synced copies, one after another. The
shell baseline runs the commands of W4 and syncs each file once.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np

from bench import file_chain, program
from bench.titan.work import arrays

COPIES = 3


def _store(data: memoryview | bytes, folder: str) -> None:
    digest = hashlib.sha256(data).hexdigest()
    for copy in range(COPIES):
        with Path(folder, f"{digest}.{copy}").open("wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())


def _functions(workload: arrays.Workload) -> program.Measure:
    def measure(sizes: arrays.Sizes) -> program.Figures:
        with TemporaryDirectory() as folder:

            def keep(value: Any) -> Any:
                if isinstance(value, np.ndarray):
                    _store(value.data, folder)
                return value

            def call(function: Callable[..., Any], *args: Any) -> Any:
                return keep(function(*args))

            system = arrays.System(call, keep)
            return {"s": arrays.seconds(lambda one, sized: one(system, sized), workload, sizes)}

    return measure


def files(sizes: arrays.Sizes) -> program.Figures:
    with TemporaryDirectory() as folder:
        time.sleep(sizes.get("rest_s", 0))
        start = time.perf_counter()
        for n, command in enumerate(file_chain.commands(sizes["mib"])):
            subprocess.run(command, shell=True, cwd=folder, check=True)
            _store(Path(folder, f"f{n}").read_bytes(), folder)
        return {"s": time.perf_counter() - start}


def shell(sizes: arrays.Sizes) -> program.Figures:
    lines = [f"{line}; sync f{n}" for n, line in enumerate(file_chain.commands(sizes["mib"]))]
    with TemporaryDirectory() as folder:
        time.sleep(sizes.get("rest_s", 0))
        start = time.perf_counter()
        subprocess.run("; ".join(lines), shell=True, cwd=folder, check=True)
        return {"s": time.perf_counter() - start}


if __name__ == "__main__":
    program.main(
        {name: _functions(one) for name, one in arrays.WORKLOADS.items()}
        | {"W4": files, "W4-shell": shell},
        versions=lambda: {"python": sys.version.split()[0]},
    )
