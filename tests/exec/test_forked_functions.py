"""After a task has waited its processes are forks with the client loaded, and otherwise alike."""

from __future__ import annotations

import os

import pytest

from tests.exec.running import bundle
from tests.exec.support import is_alive, until
from tests.exec.test_functions import Caller
from titan.api.states import SUSPENDED
from titan.calls.values import decode_result
from titan.wire.messages import KillAttempt, SlotsLent

CODE = """
import os, signal, sys, threading, time

is_fork = "titan.sdk.async_client" in sys.modules
import random, secrets, tempfile

def look(flag: str = "") -> tuple[bool, float, dict[str, str]]:
    if flag:
        with open(flag, "w") as file:
            file.write(str(os.getpid()))
        time.sleep(60)
    threading.Thread(target=time.sleep, args=[60], daemon=True).start()  # the next gets a new process
    seen = {
        "own": getattr(secrets, "OWN", False),
        "files": sorted(os.listdir("/proc/self/fd")),
        "variables": sorted(os.environ),
        "tmp": tempfile.gettempdir() == os.environ["TMPDIR"],
        "path": [one.replace(os.getcwd(), "").replace(sys.prefix, "") for one in sys.path],
        "python": sys.executable.startswith(sys.prefix) and sys.prefix != os.environ["TITAN_BASE_PYTHON"],
        "argv": (sys.argv, sys.orig_argv[1:]),
        "main": hasattr(sys.modules["__main__"], "__file__"),
        "session": os.getsid(0) == os.getpid(),
        "parent": os.getppid(),
        "signals": [signal.getsignal(one) for one in (2, 13, 15, 17)],
        "streams": [(one.name, one.encoding, one.write_through) for one in (sys.stdout, sys.stderr)],
    }
    return is_fork, random.random(), {name: repr(value) for name, value in seen.items()}
"""


async def look(do):
    ended = await do("look")
    assert ended.exit_code == 0, ended.detail
    return decode_result(ended.output)


async def wait(do, flag, *, is_suspended):
    attempt = do.give("look", str(flag))
    await until(lambda: flag.exists() and flag.read_text())
    if not is_suspended:
        do.master.say(SlotsLent(attempt=attempt, epoch=1, is_lent=True))
    do.master.say(KillAttempt(attempt=attempt, epoch=1, reason=SUSPENDED if is_suspended else "x"))
    await until(lambda: not is_alive(int(flag.read_text())))


@pytest.mark.parametrize("files", [{}, {"secrets_py": "OWN = True"}], ids=["plain", "namesake"])
async def test_a_task_that_has_waited_sees_the_same_in_a_fork(
    files, start, master, tmp_path, monkeypatch
):
    for name in [one for one in os.environ if one.startswith("PYTHON")]:
        monkeypatch.delenv(name)
    running = await start(slots=1)
    warden = running.worker._parts.wardens.own
    do = Caller(master, bundle(master, mod_py=CODE, **files))
    is_fork, _, expected = await look(do)
    assert not is_fork
    assert expected["own"] == repr(bool(files))
    await wait(do, tmp_path / "flag", is_suspended=bool(files))
    while not warden.warm_starts:
        assert do.last < 30, "no warm interpreter came up"
        await look(do)
    first, second = await look(do), await look(do)
    assert first[0] == second[0] == (not files)  # the project's module needs a new interpreter
    assert first[1] != second[1]
    assert first[2] == second[2] == expected
