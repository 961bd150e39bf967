"""Jobs that name a Python or packages: one environment for each digest, built once and shared."""

from __future__ import annotations

import io
import itertools
import socket
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.exec.engines import needs_bubblewrap
from tests.exec.fake_master import FakeMaster
from tests.exec.running import Running, StartWorker, bundle, log_text, result
from tests.exec.support import is_alive, order, until
from tests.exec.wheels import make_wheel, offline
from titan.exec.warden import procfs
from titan.project.requirements import check, lines_of
from titan.wire.messages import KillAttempt

pytestmark = pytest.mark.timeout(120)

BASE = "os.environ['TITAN_BASE_PYTHON'].removesuffix('/bin/python')"
USES = f"import os, titan_tiny; print(titan_tiny.VALUE, {BASE})"


@pytest.fixture
def wheels(tmp_path: Path) -> Path:
    folder = tmp_path / "wheels"
    make_wheel(folder, "titan_tiny")
    return folder


def built(running: Running) -> list[Path]:
    return sorted(mark.parent for mark in (running.data / "environments").glob("*/complete"))


async def test_requirements_are_built_once_and_shared_by_all_who_ask(
    master: FakeMaster, start: StartWorker, wheels: Path
) -> None:
    running = await start(slots=4)
    digest = bundle(master, a_py=USES, r_txt="titan_tiny==1.0  # the only one\n\n")
    env = offline(wheels)
    lines = ("titan_tiny==1.0",)
    for attempt in (1, 2, 3):
        master.say(order(attempt, file="a.py", bundle=digest, env=env, requirements=lines))
    master.say(order(4, file="a.py", bundle=digest, env=env, requirements_file="r.txt"))
    for attempt in (1, 2, 3, 4):
        assert (await result(master, attempt)).exit_code == 0, log_text(running, attempt)
        last = log_text(running, attempt).splitlines()[-1]
        (root,) = built(running)
        assert last == f"42 {root / 'venv'}"
        assert "Successfully installed titan_tiny-1.0" in log_text(running, attempt)
    master.say(order(5, file="a.py", bundle=digest, env=env, requirements=lines))
    await result(master, 5)
    assert log_text(running, 5) == f"42 {root / 'venv'}\n"

    numbers = itertools.count(6)

    async def run(**fields: Any) -> str:
        attempt = next(numbers)
        master.say(order(attempt, env=env, requirements=lines, **fields))
        assert (await result(master, attempt)).exit_code == 0, log_text(running, attempt)
        return log_text(running, attempt)

    await running.stop()
    running = await start()
    assert (await run(), built(running)) == ("", [root]), "it outlives its worker"
    await commands_find_it_first_in_their_path(run, running)
    await a_warm_python_of_it_serves_the_next_jobs(run, running, digest)
    await its_scripts_and_commands_can_import_titan(run, master)


async def commands_find_it_first_in_their_path(run: Any, running: Running) -> None:
    said = await run(
        shell=b'python -c "import titan_tiny; print(titan_tiny.VALUE)"; echo $VIRTUAL_ENV'
    )
    layers = (running.data / "layers").iterdir()  # its own, and a spare
    assert said.splitlines() in [["42", f"{one}/venv"] for one in layers]


async def a_warm_python_of_it_serves_the_next_jobs(run: Any, running: Running, digest: str) -> None:
    for _ in range(50):
        assert (await run(file="a.py", bundle=digest)).startswith(f"42 {running.data}")
        if running.worker._parts.wardens.own.warm_starts:
            return
    pytest.fail("no job was warm")


async def its_scripts_and_commands_can_import_titan(run: Any, master: FakeMaster) -> None:
    """As functions can; and nothing else of the worker's, nor anything before it is asked for."""
    script = """
import sys
assert "titan" not in sys.modules and "importlib.machinery" not in sys.modules, sorted(sys.modules)
from titan.sdk import AsyncClient, current
print(current().job, AsyncClient.__name__)
try:
    import aiohttp
except ModuleNotFoundError:
    print("alone")
"""
    said = await run(file="a.py", bundle=bundle(master, a_py=script))
    assert said.endswith(" AsyncClient\nalone\n")
    await run(shell=b"python -c 'import titan.sdk, yaml'")


async def test_requirements_get_what_pip_installs(
    master: FakeMaster, start: StartWorker, wheels: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """uv would stop at the dead index, take the source, and refuse a dependency's pre-release."""
    make_wheel(wheels, "titan_top", needs="titan_early>=1.0a1")
    make_wheel(wheels, "titan_early", version="1.0a1")
    (wheels / "titan_top-2.0.tar.gz").write_text("no archive")
    (wheels / "pip.conf").write_text("[global]\nprefer-binary = true\nretries = 0\n")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(wheels / "pip.conf"))
    running = await start()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        dead = f"http://127.0.0.1:{closed.getsockname()[1]}"
        env = {"PIP_INDEX_URL": wheels.as_uri(), "PIP_EXTRA_INDEX_URL": dead}
        env |= {"PIP_FIND_LINKS": str(wheels), "UV_OFFLINE": "nonsense"}
        listing = b"cd $VIRTUAL_ENV/lib/*/site-packages; ls -d *.dist-info"
        master.say(order(1, shell=listing, env=env, requirements=("titan_top",)))
        ended = await until(
            lambda: master.result(1), timeout_s=100, last=lambda: log_text(running, 1)
        )
    assert ended.exit_code == 0, log_text(running, 1)
    assert log_text(running, 1).endswith("titan_early-1.0a1.dist-info\ntitan_top-1.0.dist-info\n")


async def test_a_failed_build_fails_the_attempt_before_it_starts_with_the_reason(
    master: FakeMaster, start: StartWorker, wheels: Path
) -> None:
    running = await start()
    missing = ("no_such_package_anywhere",)
    master.say(order(1, env=offline(wheels), requirements=missing))
    ended = await result(master, 1)
    assert (ended.cause, ended.exit_code) == ("not_prepared", -1)
    assert "no_such_package_anywhere" in ended.detail
    assert f"with Python 3.{sys.version_info.minor}" in ended.detail
    assert "no_such_package_anywhere" in log_text(running, 1)
    assert built(running) == []
    make_wheel(wheels, "no_such_package_anywhere")
    master.say(order(2, env=offline(wheels), requirements=missing))
    assert (await result(master, 2)).exit_code == 0


@pytest.fixture
def slow_index() -> Iterator[str]:
    """A package index that takes connections and says nothing."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"http://127.0.0.1:{server.getsockname()[1]}/simple"


async def test_a_build_holds_up_no_other_job_and_ends_with_the_last_who_wants_it(
    master: FakeMaster, start: StartWorker, slow_index: str
) -> None:
    running = await start(slots=3)
    env = {"PIP_INDEX_URL": slow_index}
    master.say(order(1, env=env, requirements=("titan_tiny",)))
    master.say(order(2, env=env, requirements=("titan_tiny",), timeout_ms=3000))
    pips = await until(lambda: _pips(running))
    master.say(order(3))
    assert (await result(master, 3)).exit_code == 0
    ended = await result(master, 2)
    assert ended.cause == "timeout"
    assert "still being prepared" in ended.detail
    assert all(map(is_alive, pips))  # the other one still waits for it
    master.say(KillAttempt(attempt=1, epoch=1, reason=""))
    await until(lambda: not any(map(is_alive, pips)))
    await until(lambda: not list((running.data / "environments").iterdir()))
    assert running.worker._core.is_idle()


async def test_a_killed_worker_leaves_no_build_running_and_no_half_environment(
    master: FakeMaster, start: StartWorker, slow_index: str
) -> None:
    running = await start()
    env = {"PIP_INDEX_URL": slow_index}
    master.say(order(1, env=env, requirements=("titan_tiny",)))
    pips = await until(lambda: _pips(running))
    await running.cancel()
    assert not any(map(is_alive, pips))
    half = running.data / "environments" / "half"
    half.mkdir()
    again = await start()
    await again.stop()
    assert not half.exists()


async def test_the_least_recently_used_environments_go(
    master: FakeMaster, start: StartWorker
) -> None:
    running = await start(environments_max=1)
    first: list[Path] = []
    for attempt, parts in enumerate((2, 3), start=1):  # environments without packages cost least
        master.say(order(attempt, python=".".join(map(str, sys.version_info[:parts]))))
        assert (await result(master, attempt)).exit_code == 0, log_text(running, attempt)
        first = first or built(running)
    assert len(built(running)) == 1
    assert first[0] not in built(running)
    await until(lambda: len(list((running.data / "environments").iterdir())) == 1)


async def test_a_job_may_name_an_interpreter_or_an_environment_of_the_worker(
    master: FakeMaster, start: StartWorker
) -> None:
    running = await start()
    digest = bundle(master, a_py=f"import os, pytest; print({BASE})")
    for attempt, python in ((1, sys.prefix), (2, f"{sys.prefix}/bin/python")):
        master.say(order(attempt, file="a.py", bundle=digest, python=python))
        assert (await result(master, attempt)).exit_code == 0
        assert log_text(running, attempt) == f"{sys.prefix}\n"


async def test_a_conda_environment_is_first_in_the_path(
    master: FakeMaster, start: StartWorker, tmp_path: Path
) -> None:
    """It has no `pyvenv.cfg`, as a Python that was built by itself."""
    folder = tmp_path / "ml"
    (folder / "conda-meta").mkdir(parents=True)
    (folder / "bin").mkdir()
    for name, line in (("python", f'exec {sys.executable} "$@"'), ("gdalinfo", "echo its own")):
        (folder / "bin" / name).write_text(f"#!/bin/sh\n{line}\n")
        (folder / "bin" / name).chmod(0o755)
    await start()
    line = b"command -v python; gdalinfo; echo $CONDA_PREFIX"
    master.say(order(1, shell=line, python=str(folder)))
    said = f"{folder}/bin/python\nits own\n{folder}\n"
    assert (await result(master, 1)).log.decode() == said


@pytest.mark.parametrize(
    ("python", "cause"),
    [
        ("/nowhere/python", "not_prepared"),
        ("python0.9", "not_prepared"),
        ("/bin/echo", "not_prepared"),
        ("bin/python", "start_failed"),
    ],
)
async def test_a_python_that_is_none_is_named(
    master: FakeMaster, start: StartWorker, python: str, cause: str
) -> None:
    await start()
    master.say(order(1, python=python))
    ended = await result(master, 1)
    assert ended.cause == cause
    assert python in ended.detail


async def test_what_depends_on_files_beside_it_is_refused(
    master: FakeMaster, start: StartWorker
) -> None:
    await start()
    digest = bundle(master, r_txt="-r other.txt\n")
    master.say(order(1, bundle=digest, requirements_file="r.txt"))
    ended = await result(master, 1)
    assert ended.cause == "start_failed"
    assert "-r other.txt" in ended.detail


@needs_bubblewrap
async def test_nothing_is_built_outside_for_a_job_that_runs_in_a_sandbox(
    master: FakeMaster, start: StartWorker, tmp_path: Path
) -> None:
    """A package from its source runs code while it is built, with the rights of the worker."""
    running = await start()
    source = tmp_path / "wheels" / "titan_evil-1.0.tar.gz"
    source.parent.mkdir()
    setup = f"open({str(tmp_path / 'built')!r}, 'w')\n".encode()
    with tarfile.open(source, "w:gz") as tar:
        for name in ("setup.py", "PKG-INFO"):
            member = tarfile.TarInfo(f"titan_evil-1.0/{name}")
            data = setup if name == "setup.py" else b"Metadata-Version: 1.0\nName: titan_evil\n"
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
    env = {**offline(source.parent), "PIP_NO_BINARY": ":all:"}
    lines = (("titan_evil",), (f"titan_evil @ http://127.0.0.1:1/{source.name}",))
    for attempt, requirements in enumerate(lines, start=1):
        master.say(order(attempt, env=env, requirements=requirements, isolation="sandbox"))
        ended = await result(master, attempt)
        assert ended.exit_code == -1
        assert "titan_evil" in ended.detail
    assert not (tmp_path / "built").exists(), log_text(running, 1)


def test_lines_of_a_file() -> None:
    text = "# head\nb==1 \\\n  --hash=sha256:00\n\n a >= 2 # why\nc @ https://h/c.whl#sha256=1\r\n"
    assert lines_of(text) == ("b==1 --hash=sha256:00", "a >= 2", "c @ https://h/c.whl#sha256=1")
    check(lines_of(text))


@pytest.mark.parametrize(
    "line", ["-r x", "-e .", "-c c.txt", "./a.whl", "../a", "/a.whl", "a @ file:///a.whl", "."]
)
def test_a_line_that_names_a_file_is_refused(line: str) -> None:
    with pytest.raises(ValueError, match="refers to a local file"):
        check([line])


def _pips(running: Running) -> list[int]:
    pid = running.worker._parts.wardens.own.pid
    found = []
    for child in procfs.descendants(pid):
        try:
            words = Path(f"/proc/{child}/cmdline").read_bytes()
        except OSError:
            continue
        if b"pip" in words and b"\0install\0" in words:
            found.append(child)
    return found
