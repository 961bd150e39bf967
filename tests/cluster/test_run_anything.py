"""`titan run` of scripts and commands: as if they ran here."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from tests.cluster import forks
from tests.cluster.cluster import Cluster, titan, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]


async def test_a_command_or_script_runs_as_if_it_ran_here(shared: Cluster, tmp_path: Path) -> None:
    here = tmp_path / "project"
    here.mkdir()
    (here / ".gitignore").write_text("secret\n")
    (here / "secret").touch()
    (here / "helper.py").write_text("word = 'seen'\n")
    (here / "train.py").write_text(
        "import helper, os, sys\nprint(helper.word, *sys.argv[1:], os.environ['A'])\nsys.exit(3)\n"
    )
    env = {"TITAN_MASTERS": shared.addresses[0], "TITAN_SILENCE": "ignored_paths"}

    async def run(*words: str) -> tuple[int, str, str]:
        return await titan("run", *words, env=env, cwd=here)

    assert await run("--env", "A=1 2", "train.py", "--json", "x") == (3, "seen --json x 1 2\n", "")
    code, out, told = await run("--", "touch model")
    assert (code, out) == (0, "")
    assert told.startswith("touch: it left behind: model; download with `titan artifacts get ")
    assert await run("--", "ls") == (0, "helper.py\ntrain.py\n", "")
    assert await run("--", "echo a | tr a b; exit 4") == (4, "b\n", "")
    assert await run("--", "echo a; echo b >&2; echo c") == (0, "a\nc\n", "b\n")
    assert await shared.client.jobs.logs("echo") in ("a\nb\nc\n", "a\nc\nb\n")
    code, out, err = await run("--", "python3", "-c", "raise ValueError('x')")
    assert (code, out) == (1, "")
    assert err.endswith("ValueError: x\n")
    assert (await shared.client.jobs.get("python3")).reason.endswith("ValueError: x")
    mine = f"{forks.program()} run -i --"
    line = f"{mine} cat < .gitignore; echo x | {mine} cat"
    piped = await asyncio.create_subprocess_shell(line, cwd=here, env=os.environ | env, stdout=-1)
    assert (await piped.communicate())[0] == b"secret\nx\n"
    code, out, err = await run("--", "gti", "status")
    assert (code, out) == (127, "")
    assert "did you mean git?" in err
    code, out, _ = await run("--detach", "--", "true")
    assert code == 0
    assert (await shared.wait_over(out.strip(), timeout_s=20)).state == "COMPLETED"
    code, out, _ = await run("--json", "--", "true")
    assert json.loads(out)["state"] == "COMPLETED"


async def test_an_untouched_project_file_yields_to_another_jobs_version(shared, tmp_path):
    (tmp_path / "out").mkdir()
    for name in "abc":
        (tmp_path / "out" / name).write_text("old ")
    (tmp_path / "list").write_text("a\nb\n")
    (tmp_path / "p.yaml").write_text(
        "name: p\njobs:\n"
        "- {id: x, command: printf x > out/a; rm out/c, artifacts: {out: [out]}}\n"
        "- {id: y, command: printf y > out/b, artifacts: {out: [out]}}\n"
        "- {id: both, depends_on: [x, y], command: cat out/*, artifacts: {in: ['x:out', 'y:out']}}\n"
    )
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": tmp_path}
    assert (await titan("run", "p.yaml", **how))[0] == 0
    assert await shared.client.jobs.logs("both") == "xy"
    each = "--each", "list", "--out", "out", "--", "printf {} > out/{}"
    assert (await titan("run", *each, **how))[0] == 0
    assert [(tmp_path / "out" / name).read_text() for name in "abc"] == ["a", "b", "old "]


async def test_a_file_that_a_job_has_replaced_or_removed_does_not_come_back(shared, tmp_path):
    (tmp_path / "p.yaml").write_text("""
name: p
jobs:
  - {id: make, command: "mkdir out; for n in 1 2 3; do echo $n > out/$n; done", artifacts: {out: [out]}}
  - id: edit
    depends_on: [make]
    foreach: [1, 2]
    cache: 1d
    command: if [ $TITAN_ITEM = 1 ]; then mv out/1 out/one; else echo more >> out/2; fi
    artifacts: {in: ["make:out"], out: [out]}
  - {id: last, depends_on: [make, edit], command: cat out/*, artifacts: {in: ["make:out", "edit:out"]}}
""")
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": tmp_path}
    for _ in "first", "cached":
        assert (await titan("run", "p.yaml", "--out", "out", **how))[0] == 0
        assert (await shared.client.jobs.logs("last")).split() == ["2", "more", "3", "1"]
        here = {one.name: one.read_text() for one in (tmp_path / "out").iterdir()}
        assert here == {"one": "1\n", "2": "2\nmore\n", "3": "3\n"}
        shutil.rmtree(tmp_path / "out")


async def test_a_cached_job_does_not_pass_on_old_copies_of_project_files(shared, tmp_path):
    for name in "app/kept", "app/gone", "app/a", "app/b", "old/x":
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(f"{name[-1]} ")
        os.utime(tmp_path / name, (1e9, 1e9))
    (tmp_path / "p.yaml").write_text("""
name: p
jobs:
  - id: gen
    command: mv app/a app/b
    cache: {for: 1d, files: [p.yaml]}
    artifacts: {out: [app]}
  - {id: clear, command: rm old/x; mkdir empty, artifacts: {out: [old, empty]}}
  - id: use
    depends_on: [gen, clear]
    command: cat app/*; find old empty
    artifacts: {in: ["gen:app", "clear:old", "clear:empty"]}
""")
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": tmp_path}
    assert (await titan("run", "p.yaml", **how))[0] == 0
    assert (await shared.client.jobs.logs("use")).split() == ["a", "e", "t", "old", "empty"]
    (tmp_path / "app/kept").write_text("new ")
    (tmp_path / "app/gone").unlink()
    assert (await titan("run", "p.yaml", **how))[0] == 0
    assert (await shared.client.jobs.logs("use")).split() == ["a", "new", "old", "empty"]


async def test_an_artifact_replaces_a_link_or_a_file_of_another_kind(shared, tmp_path):
    for name in "m/v1/w", "m/file", "m/folder/x":
        (tmp_path / name).parent.mkdir(exist_ok=True, parents=True)
        (tmp_path / name).write_text("old ")
    (tmp_path / "m/latest").symlink_to("v1")
    (tmp_path / "p.yaml").write_text("""
name: p
jobs:
  - id: a
    command: |
      cd m; mkdir v2; echo new > v2/w; ln -sfn v2 latest
      rm -r file folder; mkdir file; echo 1 > file/x; echo 2 > folder; echo 3 > ../made
    artifacts: {out: [m, made]}
  - id: b
    depends_on: [a]
    command: cat m/v1/w m/latest/w m/file/x m/folder; rm made
    artifacts: {in: ["a:m/latest", "a:m/file", "a:m/folder", "a:made"]}
""")
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": tmp_path}
    assert (await titan("run", "p.yaml", "--out", "m/latest", **how))[0] == 0
    assert (await shared.client.jobs.logs("b")).split() == ["old", "new", "1", "2"]
    assert "removed made" in (await shared.client.jobs.get("b")).reason
    assert [(tmp_path / "m" / one / "w").read_text() for one in ("v1", "latest")] == [
        "old ",
        "new\n",
    ]


async def test_a_download_keeps_the_results_of_another_run_and_of_a_rerun(shared, tmp_path):
    (here := tmp_path / "project" / "out").mkdir(parents=True)
    for name in "12":
        (here / name).write_text("old")
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": here.parent}
    fails_once = f"test {{}} = 1 -o -e {tmp_path}/again || exit 1; printf new > out/{{}}"
    code, _, said = await titan("run", "--array", "1-2", "--out", "out", "--", fails_once, **how)
    assert (code, (here / "1").read_text()) == (1, "new")
    (tmp_path / "again").touch()
    assert (await titan(*shlex.split(said.partition("jobs: titan")[2].split("\n")[0]), **how))[
        0
    ] == 0
    assert (here / "2").read_text() == "new"
    meanwhile = f"printf other > {here}/1; printf own > out/2"
    assert (await titan("run", "--out", "out", "--", meanwhile, **how))[0] == 0
    assert [(here / name).read_text() for name in "12"] == ["other", "own"]


async def test_what_a_scripts_calls_print_is_shown_once_on_stderr(shared, tmp_path):
    (tmp_path / "calls.py").write_text(
        "import time\nfrom titan.sdk import task\n"
        "say = task(lambda text, s: print(text, flush=True) or time.sleep(s))\n"
        "say.map(['quick', 'slow'], [0, 1.5]).result()\nprint('own')\n"
    )
    env = {"TITAN_MASTERS": shared.addresses[0]}
    code, out, err = await titan("run", "calls.py", env=env, cwd=tmp_path)
    assert (code, out, sorted(err.split())) == (0, "own\n", ["quick", "slow"])


async def test_one_run_has_a_job_for_each_line(shared: Cluster, tmp_path: Path) -> None:
    names = ["a b", "it's", '"$(id)"', "gone", "-n"]
    (tmp_path / "list").write_text("\n".join(names))
    env = {"TITAN_MASTERS": shared.addresses[0]}
    line = 'test {} != gone && printf "%s|" "{}"'
    code, out, err = await titan("run", "--each", "list", "--", line, env=env, cwd=tmp_path)
    assert (code, out) == (1, "".join(f"{name}|" for name in names if name != "gone"))
    assert "1 of 5 failed" in err
    assert "test.4  gone" in err
    (run,) = await shared.client.runs.list()
    assert f"titan rerun {run.id}" in err
    assert run.jobs == {"COMPLETED": 4, "FAILED": 1}
    code, out, _ = await titan("rerun", run.id, "--follow", env=env)
    assert code == 1
    assert "test.4" in out
    names = ("run", "--each", "list", "--out", "{}.up", "--", "tr a-z A-Z <<< {} > {}.up")
    (tmp_path / "list").write_text("a b\nx[1]\n*")
    assert await titan(*names, env=env, cwd=tmp_path) == (0, "", "")
    left = {path.name: path.read_text() for path in tmp_path.glob("*.up")}
    assert left == {"a b.up": "A B\n", "x[1].up": "X[1]\n", "*.up": "*\n"}
    code, out, _ = await titan(
        "run", "--array", "1-30", "--", "echo {} $TITAN_ITEM", env=env, cwd=tmp_path
    )
    assert (code, out) == (0, "".join(f"{number} {number}\n" for number in range(1, 31)))


async def test_a_service_is_there_when_the_command_comes_back(
    shared: Cluster, tmp_path: Path
) -> None:
    line = "exec python3 -m http.server --bind 127.0.0.1 $TITAN_PORT"
    env = {"TITAN_MASTERS": shared.addresses[0]}
    code, out, err = await titan("run", "--service", "--", line, env=env, cwd=tmp_path)
    assert code == 0, err
    (service,) = await shared.client.services.list()
    assert out == f"http://{service.address}\n"
    await shared.client.services.stop(service.name)
    code, _, err = await titan(
        "run", "--service", "--", "exit 3", env=env, cwd=tmp_path, timeout_s=60
    )
    assert code != 0
    assert await wait_until(shared.client.services.list, lambda left: not left, timeout_s=20) == []


async def test_ctrl_c_asks_at_a_terminal(shared: Cluster, tmp_path: Path) -> None:
    ours, theirs = os.openpty()
    words = (sys.executable, "-m", "titan", "run", "--", "echo begun; sleep 600")
    env = os.environ | {"TITAN_MASTERS": shared.addresses[0], "TERM": "xterm"}
    process = await asyncio.create_subprocess_exec(
        *("setsid", "--ctty", "--wait", *words),
        **{"stdin": theirs, "stdout": theirs, "stderr": theirs, "env": env, "cwd": tmp_path},
    )
    os.close(theirs)
    os.set_blocking(ours, False)
    shown = b""

    async def seen() -> bytes:
        nonlocal shown
        with contextlib.suppress(BlockingIOError):
            shown += os.read(ours, 4096)
        return shown

    try:
        await wait_until(seen, lambda text: b"begun" in text, timeout_s=30)
        os.write(ours, b"\x03")
        await wait_until(seen, lambda text: b"nd it" in text, timeout_s=20)
        os.write(ours, b"e\n")
        assert await asyncio.wait_for(process.wait(), 30) == 130
    finally:
        os.close(ours)
        if process.returncode is None:
            process.kill()
    (run,) = await shared.client.runs.list()
    assert run.state == "CANCELLED"


async def test_the_suggested_download_puts_files_where_they_were_written(
    shared: Cluster, tmp_path: Path
) -> None:
    env = {"TITAN_MASTERS": shared.addresses[0]}
    *_, told = await titan("run", "--", "mkdir out; touch out/made", env=env, cwd=tmp_path)
    await titan(*shlex.split(told.split("`")[1])[1:], env=env, cwd=tmp_path)
    assert (tmp_path / "out/made").exists()


async def test_the_log_of_a_foreach_job_is_that_of_its_items(shared, tmp_path):
    (tmp_path / "p.yaml").write_text("""
name: p
jobs:
  - {id: each, foreach: [a, b], command: "echo one; echo ${{ item }}"}
  - {id: other, command: echo one}
""")
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": tmp_path}
    assert (await titan("run", "p.yaml", **how))[0] == 0
    a, b = await shared.client.jobs.list("p", items_of="each")
    _, out, _ = await titan("logs", a.run, "each", **how)
    assert out == f"{a.id}: one\n{a.id}: a\n{b.id}: one\n{b.id}: b\n"
    assert (await titan("logs", "each", "--grep", "b", **how))[1] == f"{b.id}: b\n"
    for option in ("--follow", "--previous", "--attempt=1", "--rank=1"):
        code, _, err = await titan("logs", a.run, "each", option, **how)
        assert (code, a.id in err) == (2, True), option


async def test_status_recommends_starting_over_for_a_script_that_has_not_replayed(shared, tmp_path):
    (tmp_path / "main.py").write_text(
        "import os\nfrom titan.sdk import current, step\n"
        "step(f'in {current().number}', int)\nos._exit(1)\n"
    )
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": tmp_path}
    assert (await titan("run", "--retries", "1", "main.py", **how))[0] == 1
    (run,) = await shared.client.runs.list()
    assert f"titan rerun {run.id} --start-over" in (await titan("status", **how))[1]


async def test_following_a_foreach_job_is_refused_before_it_has_items(shared, tmp_path):
    (tmp_path / "p.yaml").write_text("""
jobs:
  - {id: src, command: sleep 600}
  - {id: later, depends_on: [src], foreach: outputs.src, command: echo one}
""")
    run = await shared.client.runs.submit_yaml(tmp_path / "p.yaml")
    await run.cancel()
    words = "logs", run.id, "later", "--masters", shared.addresses[0]
    code, _, err = await titan(*words, "--follow")
    assert (code, "is a foreach job" in err) == (2, True), err
    assert (await titan(*words))[:2] == (0, "")


async def test_python_returns_the_logs_of_the_items_of_a_foreach_job(shared, tmp_path):
    (tmp_path / "p.yaml").write_text("""
jobs:
  - {id: each, foreach: [a, b], command: "echo one; printf ${{ item }}"}
""")
    jobs, run = shared.client.jobs, await shared.client.runs.submit_yaml(tmp_path / "p.yaml")
    await run.wait()
    a, b = [one.id for one in await jobs.list(run, items_of="each")]
    assert await jobs.logs(run, "each") == f"{a}: one\n{a}: a\n{b}: one\n{b}: b\n"
    assert await jobs.logs(run, "each", grep="b") == f"{b}: b\n"
    assert await jobs.logs(run, "each", tail=1) == f"{a}: a\n{b}: b\n"
    assert await run.logs() == {"each": "", a: "one\na", b: "one\nb"}
