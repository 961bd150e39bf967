"""The wheel, installed outside the checkout with the newest dependencies that it allows."""

import os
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


@pytest.fixture(scope="session")
def installation(open_folder):
    def run_uv(*arguments):
        subprocess.run([uv.find_uv_bin(), "--quiet", *arguments], check=True)

    venv = open_folder / "venv"
    run_uv("build", "--wheel", "--python", sys.executable, "--out-dir", open_folder, ROOT)
    run_uv("venv", "--python", sys.executable, venv)
    wheel = f"{next(open_folder.glob('*.whl'))}[{EXTRAS}]"
    run_uv("pip", "install", "--python", venv, "--compile-bytecode", wheel, *PACKAGES)
    return venv


@pytest.fixture(scope="session")
def shared_site(installation, open_folder):
    with Site(open_folder / "shared", installation=installation).running() as site:
        yield site


@pytest.fixture
def own_site(installation, open_folder, tmp_path):
    with Site(open_folder / tmp_path.name[-8:], installation=installation).running() as site:
        yield site
