"""CI moves out of a checkout that other users cannot read, so that no test of isolation skips."""

import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest


@pytest.fixture
def checkout():
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        root = Path(name, "a checkout")
        shutil.copytree(Path(__file__).parents[1] / ".ci", root / ".ci")
        subprocess.run(["git", "init", "--quiet", root], check=True)
        (root / ".gitignore").write_text(".venv")
        for folder in ("titan", ".venv"):
            (root / folder).mkdir()
            (root / folder / "file").touch()
        for path in (root.parent, *root.parent.rglob("*")):
            path.chmod(0o755)
        yield root


@pytest.mark.parametrize("closed", ["..", ".", "titan", "titan/file"])
def test_a_closed_checkout_is_copied_and_stays_closed(checkout, closed):
    def run(*words):
        command = [checkout / ".ci/open-copy", *words]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)

    assert run("--check").returncode == 0
    (checkout / closed).chmod(0o700)
    done = run("sh", "-c", ".ci/open-copy --check && pwd && ls -A && exit 7")
    copy, *names = done.stdout.splitlines()
    assert (done.returncode, set(names)) == (7, {".ci", ".git", ".gitignore", "titan"})
    assert not Path(copy).exists()
    assert run("--check").returncode == 1
