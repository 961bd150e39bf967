"""The wheel, installed outside the checkout with the newest dependencies that it allows."""

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
import uv

from tests.examples.manual import ROOT
from tests.installed.site import Site

# The guides tell their readers to install these.
EXTRAS = "joblib,langgraph,pydantic-ai"
PACKAGES = ("pandas", "pytest", "scikit-learn")


@pytest.fixture(scope="session")
def open_folder():
    """A folder that other users can enter, unlike pytest's own."""
    if os.getuid() != 0:
        pytest.fail("these tests need root, as `titan install` does", pytrace=False)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


def install(venv):
    def run_uv(*arguments):
        subprocess.run([uv.find_uv_bin(), "--quiet", *arguments], check=True)

    run_uv("build", "--wheel", "--python", sys.executable, "--out-dir", venv.parent, ROOT)
    run_uv("venv", "--clear", "--python", sys.executable, venv)
    wheel = f"{next(venv.parent.glob('*.whl'))}[{EXTRAS}]"
    run_uv("pip", "install", "--python", venv, "--compile-bytecode", wheel, *PACKAGES)


@pytest.fixture(scope="session")
def installation(open_folder, tmp_path_factory):
    """Parallel test processes copy one installation, whose bytecode takes a minute to compile."""
    base = tmp_path_factory.getbasetemp()
    original = (base.parent if "PYTEST_XDIST_WORKER" in os.environ else base) / "wheel" / "venv"
    original.parent.mkdir(exist_ok=True)
    with original.with_name("lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (original / "bin" / "titan").exists():
            install(original)
    venv = open_folder / "venv"
    shutil.copytree(original, venv, symlinks=True)
    for script in (venv / "bin").iterdir():
        if not script.is_symlink() and (text := script.read_bytes()).startswith(b"#!"):
            script.write_bytes(text.replace(bytes(original), bytes(venv)))
    return venv


@pytest.fixture(scope="session")
def shared_site(installation, open_folder):
    with Site(open_folder / "shared", installation=installation).running() as site:
        yield site


@pytest.fixture
def own_site(installation, open_folder, tmp_path):
    with Site(open_folder / tmp_path.name[-8:], installation=installation).running() as site:
        yield site
