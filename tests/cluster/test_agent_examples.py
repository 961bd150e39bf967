"""The agents of examples/agents, started as their README says, lose their leader and their worker."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import runpy
import sys
import threading
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, kill

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]
REUSED = {"masters": 1, "workers": 1, "slots": 4}
ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "examples/agents"
CODER, RESEARCH = re.findall(r"```sh\npython (.+)\n```", (FOLDER / "README.md").read_text())
StandIn: Any = runpy.run_path(str(FOLDER / "stand_in.py"))["StandIn"]


class Model(StandIn):
    """Counts calls, and holds those of the middle: the second draft, and the splits of the second level."""

    def __init__(self) -> None:
        super().__init__()
        self.asked: Counter[tuple[str, str]] = Counter()
        self.tokens: list[int] = []
        self.keys: set[str] = set()
        self.held: list[str] = []
        self.go_on = threading.Event()

    def answer(self, instruction: str, text: str, key: str) -> str:
        self.asked[instruction, text] += 1
        self.keys.add(key)
        if "tests fail" in text or (instruction.startswith("Split") and ", and " not in text):
            self.held.append(text)
            self.go_on.wait()
        said = super().answer(instruction, text, key)
        self.tokens.append(len(instruction + text + said) // 4)
        return said


@pytest.fixture
def model() -> Iterator[Model]:
    with Model() as made:
        yield made
        made.go_on.set()
        made.shutdown()


@contextlib.asynccontextmanager
async def started(line: str, cluster: Cluster, folder: Path) -> AsyncIterator[Any]:
    if not any("sandbox" in one.capabilities for one in await cluster.list_workers()):
        pytest.skip("bubblewrap does not work here")
    env = {**os.environ, "TITAN_MASTERS": ",".join(cluster.addresses), "TMPDIR": str(folder)}
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_shell(
        f"exec {sys.executable} {line}", cwd=ROOT, env=env, stdin=pipe, stdout=pipe
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
            await process.communicate()


async def said_by(process: Any, *, typed: bytes = b"\n") -> str:
    return (await asyncio.wait_for(process.communicate(typed), 120))[0].decode()


async def merged_source(folder: Path) -> str:
    (repository,) = folder.glob("*/blog.git")
    git = await asyncio.create_subprocess_exec(
        "git", "show", "main:slug.py", cwd=repository, stdout=asyncio.subprocess.PIPE
    )
    return (await git.communicate())[0].decode()


async def kill_in_the_middle(cluster: Cluster, model: Model) -> None:
    """The leader dies during three calls; the worker dies when those are committed and children wait."""

    async def held() -> int:
        return len(model.held)

    async def pending() -> int:
        return sum(run.jobs.get("PENDING", 0) for run in await cluster.client.runs.list())

    await cluster.wait_until(held, lambda count: count == 3, timeout_s=60)
    await cluster.client.runs.pause(all=True)
    (await cluster.kill_leader()).start()
    model.go_on.set()
    await cluster.wait_until(pending, lambda count: count == 5, timeout_s=60)
    for worker in cluster.workers:
        kill(worker).start()
    await cluster.client.runs.resume(all=True)


async def test_both_agents_outlive_leader_and_workers_and_repeat_no_call(
    reused: Cluster, model: Model, tmp_path: Path
) -> None:
    client = reused.client
    await client.secrets.set("MODEL_KEY", "sk-of-the-test")
    async with (
        started(f"{CODER} --url {model.url} --secret MODEL_KEY", reused, tmp_path) as coder,
        started(f"{RESEARCH} --url {model.url}", reused, tmp_path) as research,
    ):
        await kill_in_the_middle(reused, model)
        await reused.wait_until(client.gates.list, bool, timeout_s=90)
        assert "findall" not in await merged_source(tmp_path)
        coded, found = await said_by(coder, typed=b"y\n"), await said_by(research)

    assert re.search(r"round 1: The tests fail.*round 2: The tests pass.*\+import re", coded, re.S)
    assert (coder.returncode, research.returncode) == (0, 0)
    assert "findall" in await merged_source(tmp_path)
    cited = re.findall(r"^\[(\S+):(\d+)\] (.+)", found, re.M)
    assert cited, found
    for page, line, text in cited:
        assert text in (ROOT / "docs" / page).read_text().splitlines()[int(line) - 1]

    assert list(model.asked.values()) == [1] * 13  # 3 of the coder; 3 splits, 4 reads, 3 joins
    assert sum(one.units["tokens"] for one in await client.budgets.list()) == sum(model.tokens)
    assert "Bearer sk-of-the-test" in model.keys
    for job in ("coder", "research"):
        assert (await client.jobs.get(job)).attempts > 1


async def test_a_no_merges_nothing_and_a_small_budget_still_gives_an_answer(
    reused: Cluster, tmp_path: Path
) -> None:
    async with (
        started(CODER, reused, tmp_path) as coder,
        started(f"{RESEARCH} --tokens 8300", reused, tmp_path) as research,
    ):
        assert "not merged: nobody approved" in await said_by(coder, typed=b"n\n")
        found = await said_by(research)
    assert "findall" not in await merged_source(tmp_path)
    assert found.count("(open: no budget left)") == 2, found
    assert re.search(r"^\[\S+\.md:\d+\]", found, re.M)


@pytest.mark.parametrize("name", ["../outside.py", ".git/config", "."])
def test_the_model_writes_files_of_the_project_only(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "candidate").mkdir()
    write = runpy.run_path(str(FOLDER / "checkout.py"))["write"]
    assert write(f"FILE: {name}\n```\nx\n```") == f"{name} is no file of the project."
