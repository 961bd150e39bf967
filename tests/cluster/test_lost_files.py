"""No file vanishes silently: neither one that a job wrote, nor a local one that a download replaces."""

from __future__ import annotations

import importlib
import os
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, titan
from titan.errors import NotFound
from titan.integrations.futures import TitanExecutor
from titan.sdk import AsyncClient, TitanClient, pipeline

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

TASKS = """
from pathlib import Path
from titan.sdk import task

def load():
    Path("weights").touch()

@task
def write(names=None):
    for name in (names or "").split():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text("x")

@task(setup=load)
def warm():
    return Path("weights").exists()
"""
PIPELINE = "name: p\njobs: [{id: a, command: echo job >> b.log, artifacts: {out: [b.log]}}]"


async def test_out_keeps_what_the_job_did_not_get(
    shared: Cluster, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch
) -> None:
    cache = tmp_path_factory.mktemp("cache")
    env = {"TITAN_MASTERS": shared.addresses[0], "XDG_CACHE_HOME": str(cache)}
    (tmp_path / ".titanignore").write_text("*.log")
    (tmp_path / "p.yaml").write_text(PIPELINE)
    for name in ("a.log", "b.log", "1.log", "sent", "edited"):
        (tmp_path / name).write_text("old\n")

    async def kept(*words: str, command: tuple[str, ...] = ("run",)) -> dict[str, str]:
        before = set(cache.glob("titan/replaced/*/*"))
        code, _, err = await titan(*command, *words, env=env, cwd=tmp_path)
        copies = set(cache.glob("titan/replaced/*/*")) - before
        assert code == 0
        assert all(str(one.parent) in err for one in copies)
        return {one.name: one.read_text() for one in copies}

    edit = f"echo mine >> {tmp_path}/edited; echo job | tee -a a.log sent edited"
    assert await kept("--out", "*", "--", edit) == {"a.log": "old\n", "edited": "old\nmine\n"}
    now = [(tmp_path / name).read_text() for name in ("a.log", "sent", "edited")]
    assert now == ["job\n", "old\njob\n", "old\njob\n"]
    again = ("--array", "1", "--out", "*.log", "--", "echo 2 | tee a.log {}.log")
    assert await kept(*again) == {"1.log": "old\n", "a.log": "job\n"}
    assert await kept("p.yaml", "--out", "b.log") == {"b.log": "old\n"}
    (tmp_path / "b.log").write_text("edited\n")
    assert await kept("a:b.log", command=("artifacts", "get")) == {"b.log": "edited\n"}
    assert await kept("a:b.log", command=("artifacts", "get")) == {}
    (tmp_path / "b.log").write_text("mine\n")
    monkeypatch.setenv("XDG_CACHE_HOME", str(cache))
    monkeypatch.chdir(tmp_path)
    async with AsyncClient(shared.addresses) as client:
        await client.artifacts.download("p", together=True)
    assert "mine\n" in [one.read_text() for one in cache.glob("titan/replaced/*/b.log")]
    await kept("--name", "tree", "--out", "d*", "--", "mkdir -p d/e; echo 1 | tee d/f d/e/g d2")
    for name, to in (("tree:d", "got"), ("tree:./d/", "again")):
        assert await kept(name, to, command=("artifacts", "get")) == {}
        got = [one for one in (tmp_path / to).rglob("*") if one.is_file()]
        assert sorted(got) == [tmp_path / to / "d/e/g", tmp_path / to / "d/f"]
    assert (await titan("artifacts", "get", "tree:e", env=env, cwd=tmp_path))[0] == 4
    line = ("run", "--out", "c.txt", "--", "touch c.txt weights.bin")
    _, _, err = await titan(*line, env=env, cwd=tmp_path)
    assert (
        "weights.bin" in err,
        "c.txt" in err.partition("weights.bin")[0].rpartition("\n")[2],
    ) == (True, False)


async def test_commands_name_what_they_left(shared: Cluster, tmp_path: Path) -> None:
    env = {"TITAN_MASTERS": shared.addresses[0]}
    code, _, err = await titan("run", "--", "mkdir ../res; touch ../res/x a", env=env, cwd=tmp_path)
    assert (code, "../res" in err, "it left behind: a;" in err) == (0, True, True)
    line = "touch res{}.txt; test {} != 4"
    code, _, err = await titan("run", "--array", "1-4", "--", line, env=env, cwd=tmp_path)
    assert (code, "3 jobs left files" in err, "--out" in err) == (1, True, True)


async def test_the_steps_of_a_script_leave_no_file_of_its_own(shared, tmp_path):
    (tmp_path / "pay.py").write_text("from titan.sdk import step\nstep('pay', print, 'paid')")
    env = {"TITAN_MASTERS": shared.addresses[0]}
    code, out, err = await titan("run", "pay.py", env=env, cwd=tmp_path)
    assert (code, "paid" in out, "../" in err) == (0, True, False)


async def test_files_two_levels_up_are_named_and_gone_for_the_next_run(shared, tmp_path):
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": tmp_path}
    line = "cd ..; cd ..; mkdir far 987654 && touch far/x"
    for _ in range(3):
        code, _, err = await titan("run", "--", line, **how)
        assert (code, "../../far" in err, "../../987654" in err) == (0, True, True)
    assert "../" not in (await titan("run", "--", "true", **how))[2]


@pytest.mark.parametrize("options", [{}, {"isolated": True}], ids=["shared", "isolated"])
def test_an_executor_cannot_download_files_two_levels_up(shared, tmp_path, monkeypatch, options):
    monkeypatch.chdir(tmp_path)
    with TitanClient(shared.addresses) as client:
        with TitanExecutor(1, client=client, project=tmp_path, **options) as executor:
            executor.submit(os.system, "cd ..; cd ..; touch afar").result()
        with pytest.raises(NotFound, match="afar"):
            executor.download_files()


@pytest.mark.parametrize("options", [{}, {"isolated": True}], ids=["shared", "isolated"])
def test_calls_name_what_they_left(
    shared: Any,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    options: dict[str, Any],
) -> None:
    module = f"lost_files_{len(options)}"
    (tmp_path / f"{module}.py").write_text(TASKS)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    tasks = importlib.import_module(module)
    write = tasks.write.options(**options)
    with TitanClient(shared.addresses) as client:
        client.submit(write).result()
        assert options or client.submit(tasks.warm).result()
        assert not caplog.messages
        with pipeline("chain") as graph:
            last = tasks.write(write("model.txt ../results/r.txt"))
        graph.submit(client).result(last)
        (warning,) = caplog.messages
        assert all(one in warning for one in ("model.txt", "../results", "artifacts="))
        client.submit(write, "second").result()
        assert caplog.messages == [warning]
    caplog.clear()
    with TitanClient(shared.addresses) as client:
        handle = client.submit(write.options(artifacts={"out": ["model.txt"]}), "model.txt")
        handle.result()
        (file,) = client.artifacts.download(handle, to=tmp_path / "got")
        assert (file.read_text(), caplog.messages) == ("x", [])
        with TitanExecutor(1, client=client, project=tmp_path, **options) as executor:
            for name in ("kept", "../results/r.txt"):
                executor.submit(tasks.write.__wrapped__, name).result()
        assert "../results" in caplog.messages[-1]
        with pytest.raises(NotFound, match="results"):
            executor.download_files()
    assert (tmp_path / "kept").exists()


async def test_a_command_that_was_retried_says_so(shared, tmp_path):
    line = ("run", "--retries", "1", "--", "echo a; test $TITAN_ATTEMPT_NUMBER = 2")
    code, _, err = await titan(*line, env={"TITAN_MASTERS": shared.addresses[0]}, cwd=tmp_path)
    assert (code, "2 attempts" in err) == (0, True)


@pytest.mark.parametrize(("inside", "is_named"), [(".git", True), ("__pycache__", False)])
def test_what_a_moved_folder_leaves_behind_is_named(shared, tmp_path, caplog, inside, is_named):
    (tmp_path / "old" / inside).mkdir(parents=True)
    (tmp_path / "old/rows").touch()
    with (
        TitanClient(shared.addresses) as client,
        TitanExecutor(1, client=client, project=tmp_path) as executor,
    ):
        executor.submit(os.rename, "old", "new").result()
    assert executor.download_files() == [tmp_path / "new/rows"]
    assert (inside in caplog.text) == is_named


def test_a_hard_link_that_arrives_as_a_copy_is_named(shared, tmp_path):
    (tmp_path / "rows").write_text("a")
    with (
        TitanClient(shared.addresses) as client,
        TitanExecutor(1, client=client, project=tmp_path) as executor,
    ):
        executor.submit(os.link, "rows", "twin").result()
    with pytest.raises(NotFound, match="twin"):
        executor.download_files()
    assert (tmp_path / "twin").read_text() == "a"
