"""Jobs with secrets on a real worker: they have them, and no file does."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.exec.engines import IMAGE, OPTIONS, TestEngine, make_engine, needs_bubblewrap
from tests.exec.fake_master import FakeMaster
from tests.exec.running import StartWorker, bundle, log_text, result
from tests.exec.support import order, until
from tests.live_folders import contents
from titan.errors import UserError
from titan.limits import CHUNK_BYTES, LEFT_BEHIND_BYTES_MAX
from titan.spec.model import Call
from titan.spec.service import HealthSpec
from titan.wire.attempt_details import ON_WORKER
from titan.wire.messages import KillAttempt

pytestmark = pytest.mark.timeout(60)
PW = "correct-horse-battery"
KEY = "-----BEGIN KEY-----\nabcdefghijkl\nmnopqrstuvwx\n-----END KEY-----\n"
WANTED = {
    "PW": "${{ secrets.PW }}",
    "URL": "pg://u:${{ secrets.PW }}@h",
    "KEY": "${{ secrets.KEY }}",
}
LINE = (
    'echo "$URL $KEY"; printf %s "${PW:0:9}"; sleep 0.1; echo "${PW:9}|$(printf %s "$PW" | wc -c)"'
)
SHOWN = "pg://u:***@h ***\n***|21\n"


def with_secrets(attempt: int, **fields: Any) -> Any:
    return order(attempt, secrets=WANTED, given={"PW": PW, "KEY": KEY}, **fields)


def holding(folder: Path) -> list[str]:
    """Files that have a value in any shape."""
    values = [PW.encode(), b"abcdefghijkl"]
    shapes = [s for v in values for s in (v, base64.b64encode(v)[:-4], v.hex().encode())]
    files = contents(folder)
    return [str(each) for each in files if any(one in files[each] for one in shapes)]


async def test_a_job_has_its_secrets_and_its_log_has_stars(
    master: FakeMaster, start: StartWorker
) -> None:
    running = await start()
    master.say(with_secrets(1, shell=LINE.encode()))
    ended = await result(master, 1)
    assert (ended.exit_code, ended.log.decode()) == (0, SHOWN)
    assert log_text(running, 1) == SHOWN
    assert holding(running.data) == []


async def test_a_function_and_a_warm_script_have_them_too_and_leave_nothing_to_the_next(
    master: FakeMaster, start: StartWorker
) -> None:
    running = await start()
    text = "import os\ndef f():\n    print(os.environ.get('PW', 'none'))\n"
    digest = bundle(master, m_py=text, s_py=f"{text}f()\n")
    for attempt in (1, 2):
        master.say(with_secrets(attempt, call=Call("m", "f"), bundle=digest))
        assert (await result(master, attempt)).log == b"***\n"
    master.say(with_secrets(3, file="s.py", bundle=digest))
    assert (await result(master, 3)).log == b"***\n"
    master.say(order(4, call=Call("m", "f"), bundle=digest))
    assert (await result(master, 4)).log == b"none\n"
    assert holding(running.data) == []


async def test_a_result_that_holds_a_secret_fails_the_job_and_goes_nowhere(
    master: FakeMaster, start: StartWorker
) -> None:
    running = await start()
    master.say(with_secrets(1, shell=b'echo "it is $PW" > $TITAN_OUTPUT'))
    ended = await result(master, 1)
    assert (ended.cause, ended.output) == ("secret_told", b"")
    assert holding(running.data) == []


async def test_much_output_and_a_process_left_behind_hold_up_nobody(
    master: FakeMaster, start: StartWorker
) -> None:
    running = await start(slots=2)
    line = (
        b'head -n 150000 <(yes "$PW") & first=$!; yes "$PW" >/dev/null & '
        b'sleep 0.2; wait $first; setsid yes "$PW" &'
    )
    master.say(with_secrets(1, shell=line))
    master.say(order(2, shell=b"echo quick"))
    assert (await result(master, 2)).log == b"quick\n"
    ended = await result(master, 1)
    assert ended.exit_code == 0
    text = log_text(running, 1)
    assert text.count("***\n") >= 150_000
    assert PW[:5] not in text


@needs_bubblewrap
async def test_a_sandboxed_service_and_its_probe_have_them(
    master: FakeMaster, start: StartWorker
) -> None:
    running = await start()
    health = HealthSpec(
        kind="command", shell=f'[ "$PW" = {PW[:7]}"${{PW:7}}" ]'.encode(), interval_ms=50
    )
    service = {"type": "service", "port": 21_700, "health": health, "isolation": "sandbox"}
    master.say(with_secrets(1, shell=f"{LINE}; sleep 60".encode(), **service))
    await until(lambda: [one for one in master.health if one.health == "healthy"])
    await until(lambda: log_text(running, 1) == SHOWN, last=lambda: log_text(running, 1))
    assert holding(running.data) == []
    master.say(KillAttempt(attempt=1, epoch=1, reason="test"))


async def test_a_worker_hands_on_the_variables_that_it_is_told_to(
    master: FakeMaster, start: StartWorker, engine: TestEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MINE", PW)
    monkeypatch.setenv("OTHER", "x")
    running = await start(env=("MINE",), container_engine=engine.command, container_options=OPTIONS)
    line = b'echo "${#MINE}$OTHER"'
    master.say(order(1, shell=line))
    master.say(order(2, shell=line, isolation="sandbox"))
    master.say(order(3, shell=line, isolation="container", image=IMAGE))
    for attempt in (1, 2, 3):
        assert (await result(master, attempt)).log == b"%d\n" % len(PW)
    assert holding(running.data) == []
    with pytest.raises(UserError, match="NOPE is not set in this worker's environment"):
        await start(env=("NOPE",))
    with pytest.raises(UserError, match="the prefix TITAN_ is reserved"):
        await start(env=("TITAN_X",))


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> TestEngine:
    return make_engine(tmp_path_factory.mktemp("engine"))


async def test_a_container_has_them_and_no_command_line_or_file_of_the_worker(
    master: FakeMaster, start: StartWorker, engine: TestEngine
) -> None:
    running = await start(container_engine=engine.command, container_options=OPTIONS)
    line = b'echo "$URL $KEY"; echo /proc/* >/dev/null'
    master.say(with_secrets(1, shell=line, isolation="container", image=IMAGE))
    ended = await result(master, 1)
    assert ended.log.decode() == "pg://u:***@h ***\n", ended
    assert holding(running.data) == []
    led = order(2, secrets={"DOCKER_HOST": "${{ secrets.PW }}"}, given={"PW": PW}, shell=b"true",
                isolation="container", image=IMAGE)  # fmt: skip
    master.say(led)
    assert "DOCKER_HOST cannot hold a secret" in (await result(master, 2)).detail


async def test_a_variable_with_several_lines_is_not_on_the_engines_command_line(
    master: FakeMaster, start: StartWorker, engine: TestEngine, tmp_path: Path
) -> None:
    spy = tmp_path / "podman"
    spy.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/words\nexec {engine.command} "$@"\n')
    spy.chmod(0o755)
    await start(container_engine=str(spy), container_options=OPTIONS)
    how = {"shell": b'echo "$SSL_KEY"', "isolation": "container", "image": IMAGE}
    master.say(order(1, env={"SSL_KEY": KEY}, **how))
    assert (await result(master, 1)).log.decode() == KEY + "\n"
    master.say(order(2, env={"DOCKER_CONFIG": KEY}, **how))
    assert "DOCKER_CONFIG cannot hold" in (await result(master, 2)).detail
    words = (tmp_path / "words").read_text()
    assert "SSL_KEY" in words
    assert "abcdefghijkl" not in words


async def test_undeclared_files_that_hold_a_secret_are_left_out(
    master: FakeMaster, start: StartWorker
) -> None:
    running = await start()
    line = (
        f'echo "token=$PW" > npmrc; echo plain > notes; head -c {CHUNK_BYTES - 5} /dev/zero > large;'
        f'echo "$PW" >> large; truncate -s {LEFT_BEHIND_BYTES_MAX + 1} large'
    )
    master.say(with_secrets(1, shell=line.encode(), keeps_files=True))
    ended = await result(master, 1)
    assert [one.path for one in ended.artifacts.files] == ["notes"]
    assert "a secret are not kept: " in log_text(running, 1)
    assert ON_WORKER not in ended.finding


async def test_undeclared_files_that_hold_a_sealed_credential_stay_on_the_worker(
    master: FakeMaster, start: StartWorker
) -> None:
    await start()
    env = {"PW": 'twelve"chars', "ENV": "a long ordinary setting", "PLAIN": PW}
    line = b'echo "$PW" > raw; echo \'twelve\\"chars\' > json; echo "$ENV $PLAIN" > notes'
    master.say(replace(order(1, shell=line, env=env, keeps_files=True), sealed_names=("PW", "ENV")))
    ended = await result(master, 1)
    assert [one.path for one in ended.artifacts.files] == ["notes"]
    assert ON_WORKER in ended.finding


async def test_the_password_of_a_sealed_url_is_a_value(
    master: FakeMaster, start: StartWorker
) -> None:
    await start()
    env = {"PG": "postgres://app:long%2Fpassword1@db/app", "ODD": "http://[x"}
    line = b"echo long%2Fpassword1 > raw; echo long/password1 > decoded; echo db/app > notes"
    master.say(replace(order(1, shell=line, env=env, keeps_files=True), sealed_names=tuple(env)))
    assert [one.path for one in (await result(master, 1)).artifacts.files] == ["notes"]
