"""With `-p tests.skips`, only listed skips and expected failures leave a run green."""

import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

FILES = {
    "test_at_import.py": "import pytest\npytest.importorskip('no_such_module')",
    "test_elsewhere.py": "import pytest\ndef test_moved(): pytest.skip('root may read everything')",
    "test_bundle.py": """
import pytest

@pytest.fixture
def absent(): pytest.skip("no server")

@pytest.mark.skipif(True, reason="root may read everything")
def test_listed(): pass

@pytest.mark.skip
def test_marked(): pass

def test_in_fixture(absent): pass

@pytest.mark.xfail
def test_expected(): assert False
""",
}


def test_a_skip_fails_unless_it_is_listed_for_its_file(tmp_path: Path) -> None:
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    command = [sys.executable, "-m", "pytest", "-p", "tests.skips", "--junitxml=report.xml"]
    env = {"PYTHONPATH": str(Path(__file__).parents[1]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(
        [*command, "--continue-on-collection-errors"],
        cwd=tmp_path, env={**os.environ, **env}, check=False,
    )  # fmt: skip
    cases = ElementTree.parse(tmp_path / "report.xml").iter("testcase")
    assert {case.get("name"): case[0].tag for case in cases} == {
        "test_at_import": "error",
        "test_moved": "failure",
        "test_listed": "skipped",
        "test_marked": "error",
        "test_in_fixture": "error",
        "test_expected": "skipped",
    }
    assert done.returncode == 1
