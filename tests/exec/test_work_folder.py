"""Jobs never run below the project in which the worker's data directory lies."""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.exec.fake_master import FakeMaster
from tests.exec.running import StartWorker, log_text, result
from tests.exec.support import order
from titan.exec import datadir
from titan.limits import LEFT_BEHIND_BYTES_MAX
from titan.spec.environments import SetupSpec
from titan.spec.model import VolumeSpec
from titan.wire.attempt_details import LEFT_FILES, ON_WORKER

GIT = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org"]


def git(project: Path, *commands: str) -> None:
    for command in commands:
        subprocess.run([*GIT, *command.split()], cwd=project, check=True, capture_output=True)


def commit_notes(project: Path) -> None:
    git(project, "init", "add notes.txt", "commit -m first")


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    (tmp_path / "project").mkdir()
    return tmp_path / "project"


@pytest.mark.parametrize("data", [".titan/worker-1", "build/worker"])
async def test_a_job_cannot_reset_the_repository_of_its_user(
    master: FakeMaster, start: StartWorker, project: Path, data: str
) -> None:
    (project / "notes.txt").write_text("committed")
    commit_notes(project)
    (project / "notes.txt").write_text("uncommitted")
    (project / data / "work" / "1").mkdir(parents=True)  # as an earlier release has left it
    await start(data_dir=project / data)
    master.say(order(1, shell=b"env -i git reset --hard"))
    assert (await result(master, 1)).exit_code == 128
    volume = project / data / "volumes" / "checkout"
    master.say(order(2, shell=f"mkdir -p {volume} && cd {volume} && git reset --hard".encode()))
    assert (await result(master, 2)).exit_code == 128
    erase = "env -i git reset --hard || env -i git clean -fdx"
    master.say(order(3, shell=f"cd {volume} && {erase}".encode()))
    assert (await result(master, 3)).exit_code == 128
    usual = "git init a; git -C a status; git clone a b; git ls-remote $PWD/a; git config -l"
    master.say(order(4, shell=f"cd {volume} && env -i sh -ec '{usual}'".encode()))
    assert (await result(master, 4)).exit_code == 0
    assert (project / "notes.txt").read_text() == "uncommitted"
    git(project, "add -A")  # a nested repository that is not ignored would make it fail


@pytest.mark.parametrize("data", [".titan/worker-1", "worker"])
async def test_a_job_cannot_reset_a_repository_that_is_made_later(
    master: FakeMaster, start: StartWorker, project: Path, data: str, monkeypatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(project / ".cache"))
    await start(data_dir=project / data)
    (project / "notes.txt").write_text("committed")
    commit_notes(project)
    (project / "notes.txt").write_text("uncommitted")
    volume = project / data / "volumes" / "checkout"
    for attempt, folder in enumerate((".", volume), 1):
        script = f"mkdir -p {folder}; cd {folder}; env -i git reset --hard; env -i git rev-parse"
        master.say(order(attempt, shell=script.encode()))
        code = (await result(master, attempt)).exit_code
        assert (code, (project / "notes.txt").read_text()) == (128, "uncommitted")


async def test_job_folders_of_a_local_cluster_lie_elsewhere_and_end_with_the_worker(
    master: FakeMaster, start: StartWorker, project: Path
) -> None:
    for attempt in (1, 2):
        running = await start(data_dir=project / ".titan" / "worker-1")
        master.say(order(attempt, shell=b"pwd -P; touch a", artifacts_out=("a",)))
        ended = await result(master, attempt)
        cwd = Path(ended.log.decode().strip())
        assert ended.exit_code == 0
        assert not cwd.is_relative_to(project)
        await running.stop()
        assert not cwd.parents[1].exists()


@pytest.mark.parametrize("data", ["project/.titan/worker-1", "worker"])
async def test_jobs_do_not_run_below_the_home_folder(
    master: FakeMaster, start: StartWorker, project: Path, data: str
) -> None:
    await start(data_dir=project.parent / data)
    master.say(order(1, shell=b"pwd -P"))
    assert not Path((await result(master, 1)).log.decode()).is_relative_to(project.parent)


async def test_volumes_lie_outside_the_project_while_the_worker_runs(
    master: FakeMaster, start: StartWorker, project: Path
) -> None:
    data, volumes = project / ".titan/worker-1", (VolumeSpec(name="v", path="v", is_cache=True),)
    (project / "package.json").write_text("{}")
    (data / "volumes").mkdir(parents=True)
    (data / "volumes/earlier").write_text("kept")
    running = await start(data_dir=data)
    master.say(order(1, shell=b"cd v; pwd -P", volumes=volumes))
    assert Path((await result(master, 1)).log.decode()).is_relative_to(project.parent / ".local")
    assert (data / "volumes/earlier").read_text() == "kept"

    (project.parent / "package.json").write_text("{}")
    master.say(order(2, shell=b"true", volumes=volumes))
    assert f"{project.parent}/package.json" in (await result(master, 2)).detail
    await running.stop()
    assert (data / "volumes/earlier").resolve() == data / "volumes/earlier"
    assert (data / "volumes/earlier").read_text() == "kept"


async def test_no_job_starts_below_a_project_that_is_made_later(
    master: FakeMaster, start: StartWorker, tmp_path: Path
) -> None:
    running = await start(data_dir=tmp_path / "worker")
    (tmp_path / "Cargo.toml").touch()
    master.say(order(1, shell=b"true"))
    master.say(order(2, shell=b"true", setup=SetupSpec(run=f"touch {tmp_path}/ran")))
    for attempt in (1, 2):
        assert f"{tmp_path}/Cargo.toml" in (await result(master, attempt)).detail
    assert not (tmp_path / "ran").exists()
    await running.stop()
    await start(data_dir=tmp_path / "worker")
    master.say(order(3, shell=b"true"))
    assert (await result(master, 3)).exit_code == 0


async def test_jobs_leave_a_project_that_has_a_file_system_of_its_own(
    master: FakeMaster, start: StartWorker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(datadir, "_folder_outside", lambda *_, **__: None)  # nothing on that one
    with tempfile.TemporaryDirectory(dir="/dev/shm") as project:
        Path(project, "package.json").touch()
        running = await start(data_dir=Path(project, "worker"))
        setup = SetupSpec(run="mkdir made; echo a > made/a")
        line = (
            f"pwd -P > cwd; head -c {LEFT_BEHIND_BYTES_MAX + 1} /dev/zero > large; cat made/a cwd"
        )
        master.say(order(1, shell=line.encode(), setup=setup, artifacts_out=("cwd",)))
        first = await result(master, 1)
        master.say(order(2, shell=line.encode(), setup=setup, keeps_files=True))
        second = await result(master, 2)
        assert (first.exit_code, second.exit_code, second.finding) == (
            0,
            0,
            (LEFT_FILES, ON_WORKER),
        )
        assert "restored" in log_text(running, 2)
        assert "/dev/shm" not in log_text(running, 2)
        await running.stop()
