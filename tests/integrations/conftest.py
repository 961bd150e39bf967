"""Tests against real servers. `make test-integrations` runs them; `make test` does not.

Each file gets its programs from `need`, which says how to install a missing one. A missing program fails
the test, because a skipped integration looks like a working one; choose with `PYTEST_ARGS='-k s3'`.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.integrations.machines import Machine, debian_base


@pytest.fixture(scope="session")
def need() -> Callable[[str, str], str]:
    """Returns the path of a program, given its name and its package on conda-forge."""

    def find(program: str, package: str) -> str:
        path = shutil.which(program)
        if path is None:
            install = f"micromamba create -p DIR -c conda-forge {package}, and add DIR/bin to PATH"
            pytest.fail(f"this test needs `{program}`: {install}", pytrace=False)
        return path

    return find


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Callable[..., Machine]]:
    """Starts a throw-away Debian machine of a name."""
    debootstrap = shutil.which("debootstrap")
    if debootstrap is None:
        pytest.fail("this test needs root and Debian's debootstrap", pytrace=False)
    base = debian_base(debootstrap)
    with contextlib.ExitStack() as stack:

        def start(name: str, *, is_online: bool = False) -> Machine:
            made = Machine(tmp_path / name, base=base, is_online=is_online)
            stack.callback(made.close)
            return made

        yield start


@pytest.fixture(scope="session")
def dist(need: Callable[[str, str], str], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The files of `make release`, built as on a machine whose pip has cached no wheel."""
    from tools import release

    need("helm", "kubernetes-helm")
    folder = tmp_path_factory.mktemp("release") / "dist"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PIP_NO_CACHE_DIR", "1")
        release.copy_tracked(folder.with_name("source"))
        release.build_files(folder.with_name("source"), dist=folder)
    return folder
