"""Jobs keep running while `titan worker` is restarted, and nothing outlives a worker that stays away."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

from tests.exec.engines import needs_bubblewrap
from tests.exec.fake_master import read_log
from tests.exec.running import bundle, forked, log_text, result
from tests.exec.support import RUN, is_alive, order, until
from tests.exec.test_functions import call
from titan.calls.values import decode_result
from titan.cli.local import quiet_ports
from titan.exec.handover import inheritance
from titan.exec.warden import procfs
from titan.spec.service import HealthSpec
from titan.wire.messages import KillAttempt, ReadLog

WAIT = b"echo $$; until [ -e go ]; do sleep 0.05; done; "
CODE = """
import os, subprocess, sys, time

def wait(flag: str, size: int) -> str:
    print("before")
    with open(flag, "x") as file:
        file.write(str(os.getpid()))
    while os.path.exists(flag):
        time.sleep(0.05)
    subprocess.run([sys.executable, "-c", "print('after')"], check=True)  # needs its Python layer
    return "x" * size
"""


async def pid_of(running, attempt):
    return int((await until(lambda: log_text(running, attempt))).split()[0])


def release(pid):
    Path(f"/proc/{pid}/cwd/go").touch()


async def gone(*pids):
    await until(lambda: not any(map(is_alive, pids)))


async def test_jobs_keep_their_logs_results_and_files_across_two_restarts(master, start):
    first = await start(slots=4, resources={"gpus": 2})
    secret = {"secrets": {"PW": "${{ secrets.pw }}"}, "given": {"pw": "hunter2hunter2"}}
    line = WAIT + b"echo $PW; echo model > out; echo -n 42 > $TITAN_OUTPUT"
    master.say(order(1, shell=line, artifacts_out=("out",), resources={"gpus": 1}, **secret))
    master.say(order(2, shell=line, artifacts_out=("out",), **secret))
    master.say(order(3, shell=WAIT + b"echo 9 > $TITAN_CHECKPOINT_DIR/epoch; exit 7"))
    master.say(order(4, shell=WAIT))
    master.say(order(5))
    pids = [await pid_of(first, attempt) for attempt in (1, 2, 3, 4)]
    warden = procfs.stat(pids[0]).parent
    await first.hand_over()
    assert (await until(lambda: master.restarts))[0].holds == (1, 2, 3, 4)
    release(pids[1])
    release(pids[2])
    await gone(pids[1], pids[2])

    second = await start(slots=4, resources={"gpus": 2})
    assert (await result(master, 3)).exit_code == 7
    assert [file.path for file in master.commands[0].manifest.files] == ["epoch"]
    master.say(KillAttempt(attempt=4, epoch=1, reason="cancelled"))
    await gone(pids[3])
    master.say(order(6, shell=WAIT + b"exit $CUDA_VISIBLE_DEVICES", resources={"gpus": 1}))
    late = await pid_of(second, 6)
    await second.hand_over()

    third = await start(slots=4)
    release(pids[0])
    release(late)
    for attempt in (1, 2):
        ended = await result(master, attempt)
        assert (ended.exit_code, ended.output) == (0, b"42")
        assert ended.log == b"%d\n***\n" % pids[attempt - 1]
        assert master.blobs[ended.artifacts.files[0].digest] == b"model\n"
    assert (await result(master, 6)).exit_code == 1, "GPU 0 was still reserved"
    assert {ended.attempt for ended in master.results} == {1, 2, 3, 6}
    await gone(warden)
    await third.stop()
    assert not [p for p in third.data.rglob("*") if p.is_file() and b"hunter2" in p.read_bytes()]


async def test_function_calls_and_interrupted_uploads_finish_after_a_restart(
    master, start, tmp_path
):
    first = await start(slots=4)
    digest = bundle(master, mod_py=CODE)
    flags = {attempt: tmp_path / f"flag{attempt}" for attempt in (1, 2, 3)}
    for attempt, size in ((1, 1), (2, 2), (3, 500_000)):
        master.say(order(attempt, call=call("wait", str(flags[attempt]), size), bundle=digest))
    await until(lambda: all(flag.exists() and flag.read_text() for flag in flags.values()))
    master.takes_uploads.clear()
    master.say(order(4, shell=b"echo model > out", artifacts_out=("out",)))
    flags[3].unlink()
    await until(lambda: master.uploads == 2)
    await first.hand_over()
    pid = int(flags[1].read_text())
    flags[1].unlink()
    await gone(pid)

    master.takes_uploads.set()
    await start(slots=4)
    so_far, _ = await read_log(master, ReadLog(run=RUN, job="job2", attempt=2))
    assert so_far == b"before\n"
    flags[2].unlink()
    for attempt in (1, 2):
        ended = await result(master, attempt)
        assert (decode_result(ended.output), ended.log) == ("x" * attempt, b"before\nafter\n")
    large = (await result(master, 3)).artifacts.output
    assert decode_result(master.blobs[large]) == "x" * 500_000
    assert master.blobs[(await result(master, 4)).artifacts.files[0].digest] == b"model\n"


async def test_a_timeout_is_enforced_without_a_worker_and_is_never_a_success(master, start):
    first = await start()
    master.say(order(1, shell=b"trap 'exit 0' TERM; " + WAIT, timeout_ms=1500))
    pid = await pid_of(first, 1)
    await first.hand_over()
    await gone(pid)
    await start()
    ended = await result(master, 1)
    assert (ended.cause, ended.exit_code) == ("timeout", 143)


@needs_bubblewrap
async def test_a_sandboxed_service_stays_healthy_and_is_still_probed(master, start):
    first = await start()
    health = HealthSpec(kind="command", shell=b"test -e ok", interval_ms=50, unhealthy_after=1)
    fields = {"type": "service", "isolation": "sandbox", "resources": {"memory_mb": 200}}
    line = b"touch ok; sleep 1000"
    master.say(order(1, shell=line, port=quiet_ports(1)[0][0], health=health, **fields))
    await until(
        lambda: [one for one in master.health if one.health == "healthy"],
        last=lambda: (master.health, master.results),
    )
    await first.hand_over()
    master.health.clear()
    second = await start()
    await until(lambda: master.health)
    next(second.data.glob("work/*/cwd/ok")).unlink()
    await until(lambda: len(master.health) > 1)
    assert [one.health for one in master.health] == ["healthy", "unhealthy"]
    assert master.health[1].detail == "the health command ended with exit code 1"
    assert master.results == []


@pytest.mark.parametrize("end", ["timeout", "shutdown", "stop", "superseded", "other format"])
async def test_handed_over_jobs_never_become_orphans(master, start, monkeypatch, end):
    first = await start(restart_ms=100 if end == "timeout" else 60_000)
    master.say(order(1, shell=b"trap 'exit 0' TERM; setsid sleep 1000 & " + WAIT))
    warden = procfs.stat(await pid_of(first, 1)).parent
    family = procfs.descendants(warden)
    await first.hand_over()
    if end == "shutdown":
        # The warden closes the worker's stderr once it has noticed that the worker is gone.
        await until(lambda: Path(f"/proc/{warden}/fd/2").readlink() == Path(os.devnull))
        os.kill(warden, signal.SIGTERM)
        await start()
    elif end == "stop":
        await (await start()).stop()
    elif end == "superseded":
        master.live = []
        await start()
    elif end == "other format":
        monkeypatch.setattr(inheritance, "FORMAT", 0)
        await start()
        assert master.registers[-1].holds == ()
    await gone(warden, *family)
    assert master.results == []


async def test_a_job_that_exits_with_0_because_its_whole_unit_is_stopped_reruns(master, start):
    first = await start(keep_jobs=True)
    master.say(order(1, shell=b"trap 'sleep 0.1; exit 0' TERM; " + WAIT))
    pid = await pid_of(first, 1)
    for one in (procfs.stat(pid).parent, pid):
        os.kill(one, signal.SIGTERM)
    await first.worker.hand_over(is_terminated=True)
    await first.task
    await gone(pid)
    await start()
    await until(lambda: master.released or not master.registers[-1].holds)
    assert master.results == []


async def test_with_keep_jobs_a_job_survives_sigterm_and_sigkill(master, start, tmp_path):
    first = await start()
    master.say(order(1, shell=WAIT + b"exit 5"))
    pid = await pid_of(first, 1)
    await first.hand_over()
    for signum, code in ((signal.SIGTERM, 0), (signal.SIGKILL, -9)):
        master.registers.clear()
        words = ("worker", "--keep-jobs", "--masters", master.address, "--data", first.data)
        process = forked(*words)
        await until(lambda: master.registers, timeout_s=60)
        process.send_signal(signum)
        assert await process.wait() == code
    await start()
    release(pid)
    assert (await result(master, 1)).exit_code == 5


async def test_a_job_learns_of_an_outage_and_its_artifacts_wait_for_the_end_of_it(
    master, start, monkeypatch
):
    monkeypatch.setattr("titan.exec.leader.outage_markers._PERIOD_MS", 50)
    monkeypatch.setattr("titan.exec.blobs.master_links._TAKES_S", 0.01)
    running = await start()
    line = (
        b"echo $$; until [ -e ${TITAN_OUTPUT%/*}/disconnected ]; do sleep 0.05; done; echo x > out"
    )
    master.say(order(1, shell=line, artifacts_out=("out",)))
    pid = await pid_of(running, 1)
    await master.close()
    await gone(pid)
    await until(lambda: running.worker._parts.runner._completion.is_storing)
    monkeypatch.undo()
    await master.open(master.address)
    ended = await result(master, 1)
    assert (ended.cause, master.blobs[ended.artifacts.files[0].digest]) == ("", b"x\n")
