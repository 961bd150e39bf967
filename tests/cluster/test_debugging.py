"""`exec`, terminals, reruns with new code and checkouts, with real processes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
import termios

import pytest
import pytest_asyncio

from tests.cluster import forks
from tests.cluster.cluster import Cluster, running, titan
from tests.exec.engines import needs_bubblewrap
from titan.errors import Conflict
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.asyncio(loop_scope="module")]

PIPELINE = """
defaults: {retries: 0}
jobs:
  - {id: get, command: 'echo $RANDOM$RANDOM > raw; echo 5 > $TITAN_OUTPUT', artifacts: {out: [raw]}}
  - {id: train, depends_on: get, file: train.sh, args: ["${{ outputs.get }}"], artifacts: {in: ["get:raw"]}}
  - {id: report, depends_on: train, command: echo old}
"""
TRAIN = 'echo $1 $(cat raw) $(ls "$TITAN_CHECKPOINT_DIR"); touch "$TITAN_CHECKPOINT_DIR/saved"\n'
TASKS = """
from titan.sdk import TitanClient, current, task

@task(retries=0)
def scale(x: int) -> int:
    factor = current().step("factor", lambda: 0)
    print("factor", factor)
    return x // factor

if __name__ == "__main__":
    call = TitanClient().submit(scale, 12)
    call.wait()
    print(call)
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared(tmp_path_factory):
    async with running(
        Cluster(tmp_path_factory.mktemp("c"), masters=3, workers=1, slots=8)
    ) as made:
        yield made


def env_of(cluster):
    return {**os.environ, "TITAN_MASTERS": ",".join(cluster.addresses)}


async def local(*argv, **options):
    done = await asyncio.to_thread(
        subprocess.run, argv, capture_output=True, text=True, check=False, timeout=60, **options
    )
    return done.stdout


@contextlib.asynccontextmanager
async def idle_job(cluster, **fields):
    run = await cluster.client.runs.submit_job(TitanJob("idle", command="sleep 600", **fields))
    try:
        yield run
    finally:
        await run.cancel()


class Terminal:
    """A `titan` command on a pseudoterminal."""

    def __init__(self, cluster, *words, cwd=None):
        self.fd, self.theirs = os.openpty()
        termios.tcsetwinsize(self.fd, (31, 97))
        os.set_blocking(self.fd, False)
        self.cluster, self.seen = cluster, b""
        self.process = subprocess.Popen(
            ["setsid", "--ctty", sys.executable, "-m", "titan.cli.main", *words],
            stdin=self.theirs, stdout=self.theirs, stderr=self.theirs, env=env_of(cluster), cwd=cwd,
        )  # fmt: skip

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self.fd)
        os.close(self.theirs)

    async def answer(self, prompt, keys):
        async def look():
            with contextlib.suppress(BlockingIOError):
                self.seen += os.read(self.fd, 1 << 16)
            return self.seen

        await self.cluster.wait_until(look, lambda seen: prompt in seen, timeout_s=30)
        self.seen = self.seen.partition(prompt)[2]
        os.write(self.fd, keys)

    async def exit_code(self):
        try:
            code = await asyncio.to_thread(self.process.wait, 30)
        except subprocess.TimeoutExpired as error:
            listing = "ps -eLo pid,ppid,stat,wchan:20,pending,blocked,ignored,args | cut -c-220"
            error.add_note(await asyncio.to_thread(subprocess.getoutput, listing))
            raise
        assert termios.tcgetattr(self.theirs)[3] & termios.ECHO, "the terminal was left raw"
        return code


@pytest.mark.parametrize("isolation", ["process", pytest.param("sandbox", marks=needs_bubblewrap)])
async def test_commands_share_the_files_and_processes_of_a_job(shared, isolation):
    client = shared.client
    async with idle_job(shared, isolation=isolation, env={"A": "b"}) as run:
        line = "cat > kept; sleep 500 & echo $! > pid; echo $A$B; echo oops >&2; exit 3"
        first = await client.jobs.exec("idle", line, run, stdin=b"\xff\0", env={"B": "c"})
        assert (first.exit_code, first.stdout, first.stderr) == (3, "bc\n", "oops\n")
        second = await client.jobs.exec("idle", "kill -0 $(cat pid) && cat kept", run)
        assert second.stdout_bytes == b"\xff\0"
        assert (await client.jobs.exec("idle", ["no-such-program"], run)).exit_code == 127
        late = await client.jobs.exec("idle", "echo $$ > slow; exec sleep 500", run, timeout=0.3)
        assert (late.exit_code, late.timed_out) == (124, True)
        gone = "while kill -0 $(cat slow || echo none); do sleep 0.01; done"
        assert not (await client.jobs.exec("idle", gone, run, timeout=20)).timed_out
        if isolation == "sandbox":
            look = "grep -hE 'CapEff|CapBnd|NoNewPrivs' /proc/$PID/status; readlink /proc/$PID/ns/*"
            own, jobs = [
                await client.jobs.exec("idle", look, run, env={"PID": one}) for one in ("self", "2")
            ]
            assert "mnt:" in own.stdout
            assert own.stdout == jobs.stdout
    with pytest.raises(Conflict, match="CANCELLED"):
        await client.jobs.exec("idle", "true", run)


async def test_a_command_ends_with_its_job_and_is_audited(shared):
    run = await shared.client.runs.submit_job(
        TitanJob("brief", command="until [ -e go ]; do sleep 0.01; done")
    )
    result = await shared.client.jobs.exec("brief", "touch go; sleep 500", run)
    assert (result.exit_code, result.reason) == (137, "the job has ended")
    assert await run.wait() == "COMPLETED"
    entry, *_ = await shared.client.audit(kind="job")
    assert (entry.action, entry.object) == ("job.exec", f"{run}/brief")
    assert "touch go" in entry.detail


async def test_breakpoint_works_with_a_terminal(shared, tmp_path):
    (tmp_path / "stop.py").write_text("x = 1\nbreakpoint()\nprint('x is', x)\nexit(x)\n")
    with Terminal(shared, "run", "-it", "stop.py", cwd=tmp_path) as terminal:
        await terminal.answer(b"(Pdb)", b"x = 7\r")
        await terminal.answer(b"(Pdb)", b"c\r")
        assert await terminal.exit_code() == 7
    assert "x is 7" in await shared.client.jobs.logs("stop")


async def test_a_failed_pipeline_is_examined_fixed_and_continued(shared, tmp_path):
    client, project = shared.client, tmp_path / "project"
    project.mkdir()
    (project / "p.yaml").write_text(PIPELINE)
    (project / "train.sh").write_text(TRAIN + "exit 9\n")
    run = await client.runs.submit_yaml(project / "p.yaml", wait=True)
    inputs = (await client.jobs.logs(run, "train")).strip()

    again = await client.jobs.exec("train", "$TITAN_COMMAND", run, reconstruct=True)
    assert (again.exit_code, again.stdout) == (9, f"{inputs} saved\n")
    assert (await titan("checkout", run.id, "train", str(tmp_path / "co"), env=env_of(shared)))[
        0
    ] == 0
    assert await local(tmp_path / "co/.titan/run") == f"{inputs} saved\n"

    (project / "train.sh").write_text(TRAIN)
    (project / "p.yaml").write_text(PIPELINE.replace("echo old", "echo new"))
    _, _, said = await titan("rerun", run.id, env=env_of(shared), cwd=project)
    assert "not your changes to p.yaml, train.sh" in said
    assert await run.wait() == "FAILED"
    single = await client.runs.submit_only(project / "p.yaml", "train", inputs_from=run)
    assert await single.wait() == "COMPLETED"
    assert await client.jobs.logs(single, "train") == f"{inputs}\n"

    code, _, said = await titan(
        "rerun", run.id, "--code", ".", "-f", env=env_of(shared), cwd=project
    )
    assert code == 0, said
    assert await client.jobs.logs(run, "train") == f"{inputs} saved\n"  # Its checkpoint stays.
    assert await client.jobs.logs(run, "report") == "new\n"
    first, second, third = (await client.jobs.get("train", run=run)).code
    assert first == second != third
    assert await client._session.code.local_changes(run, project) == []


async def test_new_code_keeps_the_input_of_a_command(shared, tmp_path):
    project = tmp_path / "project"
    project.mkdir()
    (tmp_path / "data").write_text("outside\n")
    (project / "s.sh").write_text("exit 1\n")
    words = ("run", "-d", "-i", "--in", "../data", "s.sh")
    run = (
        await local(forks.program(), *words, input="piped\n", cwd=project, env=env_of(shared))
    ).strip()
    await shared.client.runs.wait(run)
    assert await shared.client._session.code.local_changes(run, project) == []
    (project / "s.sh").write_text("cat data -\n")
    await shared.client.runs.rerun(run, code=project)
    await shared.client.runs.wait(run)
    assert await shared.client.jobs.logs(run, "s") == "outside\npiped\n"


async def test_a_function_gets_new_code_and_repeats_its_steps(shared, tmp_path):
    project = tmp_path / "project"
    project.mkdir()
    (project / "main.py").write_text(TASKS)
    run = (await local(sys.executable, "main.py", cwd=project, env=env_of(shared))).strip()
    assert (await titan("checkout", run, "scale", str(tmp_path / "co"), env=env_of(shared)))[0] == 0
    assert await local(tmp_path / "co/.titan/run") == "factor 0\n"
    (project / "main.py").write_text(TASKS.replace("lambda: 0", "lambda: 4"))
    await shared.client.runs.rerun(run, code=project, start_over=True)
    assert await shared.client.jobs.result(run, "scale") == 3


async def test_a_signal_is_passed_on(shared):
    async with idle_job(shared) as run:
        line = "trap 'exit 5' TERM; echo ready; while :; do sleep 0.01; done"
        with Terminal(shared, "exec", run.id, "idle", "--", line) as terminal:
            await terminal.answer(b"ready", b"")
            terminal.process.terminate()
            assert await terminal.exit_code() == 5


async def test_a_shell_and_a_transfer_survive_the_leader(shared):
    data = os.urandom(3 << 20)
    async with idle_job(shared) as run:
        line = "echo once >> runs; until [ -e go ]; do sleep 0.01; done; cat"
        copying = asyncio.create_task(shared.client.jobs.exec("idle", line, run, stdin=data))
        with Terminal(shared, "exec", run.id, "idle") as terminal:
            os.write(terminal.fd, b"X=kept; until [ -e runs ]; do :; done; stty size\n")
            await terminal.answer(b"31 97", b"")
            await shared.kill_leader()
            termios.tcsetwinsize(terminal.fd, (20, 60))
            os.write(
                terminal.fd, b"until stty size | grep '^20'; do :; done; touch go; echo $X$X; cat\r"
            )
            await terminal.answer(b"keptkept", b"\x04exit $(wc -l < runs)\r")
            assert await terminal.exit_code() == 1
        assert (await copying).stdout_bytes == data
