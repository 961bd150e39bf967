"""The fixture `titan_calls` in the unit tests of a Django application."""

import os
import shutil
import subprocess
import sys
from pathlib import Path


def test_the_fixture_works_under_pytest_django(tmp_path):
    shutil.copytree(Path(__file__).with_name("shop"), tmp_path / "project" / "shop")
    plugins = ["--disable-plugin-autoload", "-ppytest_django.plugin", "-ptitan.pytest_plugin"]
    subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, "--ds", "shop.settings", "shop/unit_cases.py"],
        cwd=tmp_path / "project",
        env={**os.environ, "SHOP_DATABASE": str(tmp_path / "shop.sqlite3")},
        check=True,
    )
