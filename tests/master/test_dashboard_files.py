"""What can be said of the dashboard's files without Node. `make check-web` checks the rest."""

from __future__ import annotations

import gzip
import re
from pathlib import Path

from titan.master.http.openapi import document
from titan.master.http.routes import ENDPOINTS

ROOT = Path(__file__).parents[2]
WEB, BUILT = ROOT / "web", ROOT / "titan" / "dashboard"
FIRST_LOAD_BYTES_MAX = 160_000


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


def test_every_part_that_loads_late_is_fetched_before_its_master_can_die() -> None:
    def late(file: Path) -> set[Path]:
        names = re.findall(r'\bimport\("(.+?)"\)', file.read_text())
        return {(file.parent / name).resolve() for name in names}

    sources = WEB / "src"
    assert set().union(*map(late, sources.rglob("*.ts*"))) == late(sources / "pages.ts")
