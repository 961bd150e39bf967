"""A pytest plug-in that divides the tests into tiers: `pytest --tier quick` runs one of them.

Every test is in exactly one tier, which follows from its folder. A test in a quick folder moves to a later
tier if it asks for a cluster or an optional package, or if it is marked as slow.
"""

from __future__ import annotations

import importlib
from collections.abc import Collection
from pathlib import Path
from typing import Final

import pytest

TESTS: Final = Path(__file__).parent
# The deepest listed folder decides. Tests in any other folder are quick.
FOLDERS: Final = {
    "quick": ("exec/core",),
    "cluster": (
        "bench",
        "chaos",
        "cluster",
        "contract",
        "differential",
        "exec",
        "replay",
        "sim",
        "testing",
    ),
    "extras": ("browser", "examples", "extras", "frameworks"),
    "portable": ("portable",),
    "installed": ("installed",),
    "released": ("released",),
    "oldest": ("oldest",),
    "load": ("load",),
    "integrations": ("integrations",),
}
SMOKE: Final = "smoke"  # These few tests are quick although they start real clusters.
CLUSTER_FIXTURES: Final = {
    "shared_processes",
    "reused",
    "single",
    "two_workers",
    "cluster",
    "secure",
    "secure_run_as",
}


def tier_of_file(path: Path) -> str:
    for folder in path.relative_to(TESTS).parents:
        for tier, folders in FOLDERS.items():
            if str(folder) in folders:
                return tier
    return "quick"


def tier_of(path: Path, *, fixtures: Collection[str], marks: Collection[str]) -> str:
    tier = tier_of_file(path)
    if tier != "quick" or path.parent == TESTS / SMOKE:
        return tier
    if "extra" in fixtures:
        return "extras"
    if CLUSTER_FIXTURES.intersection(fixtures) or "cluster" in marks or "slow" in marks:
        return "cluster"
    return tier


@pytest.fixture(scope="session")
def extra():
    """Import a package that the light installation lacks, as in `pd = extra("pandas")`."""
    return importlib.import_module


def pytest_addoption(parser):
    parser.addoption("--tier", choices=list(FOLDERS), help="Run only the tests of this tier.")


def pytest_ignore_collect(collection_path, config):
    """Leave the files of other tiers unread, because their imports may not be installed."""
    tier = config.option.tier
    if not tier or TESTS not in collection_path.parents:
        return None
    files = collection_path.rglob("test_*.py") if collection_path.is_dir() else [collection_path]
    wanted = {tier, "quick"} if tier in ("cluster", "extras") else {tier}
    return None if any(tier_of_file(file) in wanted for file in files) else True


def pytest_collection_modifyitems(config, items):
    def is_selected(item):
        marks = {mark.name for mark in item.iter_markers()}
        return tier_of(item.path, fixtures=item.fixturenames, marks=marks) == config.option.tier

    if config.option.tier:
        items[:] = filter(is_selected, items)
