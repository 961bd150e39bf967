"""The worker's copy of its installation, and what a Python imports with it."""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from titan.exec import own_release
from titan.exec.own_release import FINDER, PACKAGES
from titan.exec.release import copies, installation

REQUIRES = "Requires-Dist: Some.Lib>=1\nRequires-Dist: extra-lib; extra == 'dev'\n"


def install(folder: Path, name: str, version: str, *, module: str = "", requires: str = "") -> None:
    module = module or name
    for old in (*folder.glob(f"{name}-*"), folder / module):
        shutil.rmtree(old, ignore_errors=True)
    (folder / module).mkdir(parents=True)
    (folder / module / "__init__.py").write_text(f"VERSION = {version!r}")
    (metadata := folder / f"{name}-{version}.dist-info").mkdir()
    (metadata / "METADATA").write_text(requires)
    (metadata / "RECORD").write_text(f"{module}/__init__.py,,\n{metadata.name}/RECORD,,\n")


@pytest.fixture
def live(tmp_path: Path) -> Path:
    folder = tmp_path / "venv/site-packages"
    install(folder, "titan_cluster", "1", module="titan", requires=REQUIRES)
    for name in ("some_lib", "extra_lib"):
        install(folder, name, "1")
    return folder


def copied(live: Path) -> Path:
    found = installation.read(live, has_dependencies=True)
    copy = live.parents[1] / "releases" / found.name
    copies._fill(copy, found)
    return copy


def versions(copy: Path, *path: Path) -> str:
    program = (
        f"import sys; sys.path.append(sys.argv[1]); import {FINDER}; sys.path[-1:] = sys.argv[2:]; "
        "import titan, some_lib, extra_lib; print(titan.VERSION, some_lib.VERSION, extra_lib.VERSION)"
    )
    words = [sys.executable, "-ISBc", program, copy / PACKAGES, *path]
    return subprocess.check_output(words, text=True).strip()


def test_an_upgrade_of_titan_changes_neither_it_nor_its_dependencies(live: Path) -> None:
    copy = copied(live)
    install(live, "titan_cluster", "2", module="titan")
    for name in ("some_lib", "extra_lib"):
        install(live, name, "2")
    assert versions(copy, live) == "1 1 2"


def test_a_dependency_that_is_upgraded_alone_is_used_once_it_is_complete(live: Path) -> None:
    copy = copied(live)
    install(live, "some_lib", "2")
    assert versions(copy, live) == "1 2 1"
    (live / "some_lib-2.dist-info/RECORD").unlink()
    assert versions(copy, live) == "1 1 1"


def test_a_jobs_own_packages_come_first(live: Path, tmp_path: Path) -> None:
    for name in ("titan", "some_lib"):
        install(tmp_path / "own", name, "3")
    assert versions(copied(live), tmp_path / "own", live) == "3 3 1"


def test_every_process_describes_an_installation_alike(live: Path) -> None:
    """Otherwise, each start of a worker would write the copy again."""
    modules = [f"module_{number}" for number in range(9)]
    for name in modules:
        (live / f"{name}.py").touch()
    (live / "some_lib-1.dist-info/RECORD").write_text("".join(f"{one}.py,,\n" for one in modules))
    assert list(installation.read(live, has_dependencies=True).owners) == ["titan", *modules]


def test_a_checkout_is_not_copied(live: Path) -> None:
    shutil.rmtree(live / "titan_cluster-1.dist-info")
    assert installation.read(live, has_dependencies=True) is None


def test_a_copy_is_made_once_repaired_when_damaged_and_replaced_after_an_edit(live: Path) -> None:
    copy = copied(live)
    file = copy / PACKAGES / "titan/__init__.py"
    assert (file.stat().st_mode & 0o777, file.stat().st_nlink) == (0o444, 1)
    assert not copies._fill(copy, installation.read(live, has_dependencies=True))
    file.unlink()
    file.touch()
    assert versions(copied(live), live) == "1 1 1"
    (live / "titan/__init__.py").write_text("VERSION = 'edited'")
    assert copied(live) != copy
    assert versions(copy, live) == "1 1 1"


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_another_users_copy_is_made_anew(live: Path) -> None:
    copy = copied(live)
    (copy / PACKAGES / "added.py").touch()
    os.chown(copy, 65534, -1)
    assert not (copied(live) / PACKAGES / "added.py").exists()


def test_a_copy_stays_while_a_process_holds_it(live: Path) -> None:
    copy = copied(live)
    fd = os.open(copy, os.O_RDONLY)
    fcntl.flock(fd, fcntl.LOCK_SH)
    assert copies._remove_unused(copy.parent)
    assert versions(copy, live) == "1 1 1"
    os.close(fd)
    assert not copies._remove_unused(copy.parent)
    assert not copy.exists()


def test_coverage_does_not_measure_the_copy(live: Path, tmp_path: Path, monkeypatch, extra) -> None:
    copy = copied(live)
    assert not copies._remove_unused(copy.parent, own=str(copy))
    monkeypatch.setattr(own_release, "copy", lambda: str(copy))
    (tmp_path / "mine.py").write_text("import some_lib")
    program = (
        f"{own_release.start_line()}sys.path += sys.argv[1:]\n"
        "import coverage; measured = coverage.Coverage(); measured.start()\n"
        "import mine; measured.stop()\n"
        "print(mine.some_lib.__file__, *measured.get_data().measured_files())"
    )
    tools = Path(extra("coverage").__file__).parents[1]
    words = [sys.executable, "-ISBc", program, tmp_path, live, tools]
    printed = subprocess.check_output(words, text=True, cwd=tmp_path).split()
    assert printed == [str(copy / PACKAGES / "some_lib/__init__.py"), str(tmp_path / "mine.py")]
