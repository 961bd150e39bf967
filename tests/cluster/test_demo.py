"""The demo of the README: a leader is killed in the middle, and nothing is lost or done twice."""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
from pathlib import Path

import psutil
import pytest
import yaml

from tests.sizes import LONG

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

DEMO = Path(__file__).parents[2] / "tools/demo.py"
EXAMPLE = Path(__file__).parents[2] / "examples/wordcount"


def smaller(folder: Path) -> Path:
    """A copy in which six mappers count one package: two still run when the leader dies."""
    copy = Path(shutil.copytree(EXAMPLE, folder))
    pipeline = yaml.safe_load((copy / "pipeline.yaml").read_text())
    split, *mappers, reduce = pipeline["jobs"]
    assert split["args"] == reduce["args"] == [str(len(mappers))]
    assert reduce["depends_on"] == [one["id"] for one in mappers]
    split["args"] = reduce["args"] = ["6"]
    del mappers[6:], reduce["depends_on"][6:]
    (copy / "pipeline.yaml").write_text(json.dumps({**pipeline, "jobs": [split, *mappers, reduce]}))
    with (copy / "words.py").open("a") as file:
        file.write('LIBRARY /= "email"\n')
    return copy


async def test_the_demo_passes_and_leaves_no_process(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    example = EXAMPLE if LONG else smaller(tmp_path_factory.mktemp("demo") / "wordcount")
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        str(DEMO),
        str(example),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env={"PATH": "/usr/bin:/bin", "TMPDIR": str(tmp_path)},
    )
    out, _ = await asyncio.wait_for(process.communicate(), 150)
    text = out.decode()
    assert process.returncode == 0, text
    assert "demo passed" in text
    assert list(tmp_path.iterdir()) == []
    left = [one.pid for one in psutil.process_iter() if str(tmp_path) in " ".join(_command(one))]
    assert left == []


def _command(process: psutil.Process) -> list[str]:
    try:
        return process.cmdline()
    except (psutil.NoSuchProcess, psutil.AccessDenied, psutil.ZombieProcess):
        return []
