"""The dashboard's built files are those of its sources, and its types those of the API."""

from __future__ import annotations

import gzip
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from titan.master.http.openapi import document
from titan.master.http.routes import ENDPOINTS

ROOT = Path(__file__).parents[2]
WEB, BUILT = ROOT / "web", ROOT / "titan" / "dashboard"
FIRST_LOAD_BYTES_MAX = 160_000
needs_node = pytest.mark.skipif(
    shutil.which("node") is None or not (WEB / "node_modules").is_dir(),
    reason="needs Node and web/node_modules: run `make web` once",
)


@needs_node
@pytest.mark.timeout(240)
def test_the_dashboard_type_checks_against_the_current_api(tmp_path: Path) -> None:
    web = shutil.copytree(WEB, tmp_path / "web", ignore=shutil.ignore_patterns("node_modules"))
    (web / "node_modules").symlink_to(WEB / "node_modules")
    (web / "openapi.json").write_text(json.dumps(document(ENDPOINTS)))
    subprocess.run(["npm", "run", "--silent", "types"], cwd=web, check=True, timeout=60)
    subprocess.run(["npx", "tsc", "--noEmit"], cwd=web, check=True, timeout=170)


def test_generated_clients_can_tell_schemas_apart() -> None:
    schemas = document(ENDPOINTS)["components"]["schemas"]
    titles = [schema["title"] for schema in schemas.values()]
    assert sorted(set(titles)) == sorted(titles)


def test_the_first_load_is_small_and_asks_nobody_else() -> None:
    index = (BUILT / "index.html").read_text()
    names = re.findall(r'(?:src|href)="([^"]+)"', index)
    assert all(name.startswith("./") for name in names), names
    files = [BUILT / name for name in names]
    packed = sum(len(gzip.compress(file.read_bytes(), 9)) for file in files)
    assert packed < FIRST_LOAD_BYTES_MAX, f"{packed} bytes of {names}"


@needs_node
@pytest.mark.timeout(180)
def test_the_built_files_are_those_of_the_sources(tmp_path: Path) -> None:
    command = ["npx", "vite", "build", "--outDir", str(tmp_path / "built"), "--logLevel", "error"]
    subprocess.run(command, cwd=WEB, check=True, timeout=150)
    assert _contents(tmp_path / "built") == _contents(BUILT), "run `make web`"


def _contents(folder: Path) -> dict[str, bytes]:
    return {
        str(path.relative_to(folder)): path.read_bytes()
        for path in sorted(folder.rglob("*"))
        if path.is_file()
    }


def test_every_part_that_loads_late_is_fetched_before_its_master_can_die() -> None:
    def late(file: Path) -> set[Path]:
        names = re.findall(r'\bimport\("(.+?)"\)', file.read_text())
        return {(file.parent / name).resolve() for name in names}

    sources = WEB / "src"
    assert set().union(*map(late, sources.rglob("*.ts*"))) == late(sources / "pages.ts")
