"""The programs in the manual of the latest release give the results that it states."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.examples import manual, test_tutorials
from tests.frameworks import test_web_guides
from tests.integrations.test_guides_alone import SECURE, reader_of
from tests.released.releases import Reader, reader_on, released_files, released_pages
from titan.cli.local import quiet_ports
from titan.pipeline_file.loader import parse_pipeline

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]
REUSED = {"masters": 1, "workers": 1, "slots": 4}

PYPROJECT = '[project]\nname = "shop"\nversion = "1"\n[dependency-groups]\ndocs = ["mkdocs"]\n'
TUTORIALS = ("get-started/from-", "get-started/tutorial-")
NEED_A_CLUSTER = (*SECURE, "operate/", "workflows/multi-node.md")
WITH_A_SERVER = ("recipes/django.md", "recipes/fastapi.md")
ONLY_VALIDATED = {
    "operate/deployment.md": "It needs several machines.",
    "operate/upgrades.md": "It prints the release's version.",
    "recipes/django-tasks.md": "It needs Django 6, and so a newer Python.",
    "workflows/dagster.md": "Dagster does not support this Python.",
    "recipes/database-load.md": "It needs PostgreSQL.",
    "recipes/optuna.md": "It needs the changelog's upgrade step for `wait`, as today's page has it.",
    **dict.fromkeys(
        (
            "recipes/ci.md",
            "recipes/dbt.md",
            "recipes/training.md",
            "workflows/project-environments.md",
            "workflows/python-environments.md",
        ),
        "It installs packages from an index.",
    ),
}


def program_of(page: str) -> list[tuple[str, str]]:
    return [(block.text, block.needs) for block in manual.blocks(page)]


def distinct_pages() -> list[str]:
    """Leave out the pages whose blocks `tests/examples` follows unchanged."""
    return [
        page
        for page, path in released_pages().items()
        if page not in ONLY_VALIDATED
        and not page.startswith(("reference/", "contribute/"))
        and manual.followed(path)
        and (
            page not in manual.GUIDES
            or page.startswith(manual.ALONE)
            or program_of(page) != program_of(path)
        )
    ]


GUIDES = [page for page in distinct_pages() if not page.startswith((*TUTORIALS, *WITH_A_SERVER))]
FOR_OPERATORS = [page for page in GUIDES if page.startswith(NEED_A_CLUSTER)]


@pytest.mark.parametrize("page", [one for one in GUIDES if one not in FOR_OPERATORS])
async def test_a_released_guide_works_as_written(page, reused, tmp_path: Path) -> None:
    await asyncio.to_thread(reader_on(reused, tmp_path).follow, released_pages()[page])


@pytest.mark.parametrize("page", FOR_OPERATORS)
async def test_a_released_operators_guide_works_as_written(page, tmp_path: Path) -> None:
    async with reader_of(page, tmp_path, need=pytest.fail, ports=quiet_ports(1)) as strict:
        strict.folder.rmdir()
        reader = Reader(tmp_path, env=strict.env, places=strict.places)
        await asyncio.to_thread(reader.follow, released_pages()[page])


@pytest.mark.parametrize("page", [one for one in distinct_pages() if one.startswith(TUTORIALS)])
def test_a_released_tutorial_works_as_written(page: str, tmp_path: Path) -> None:
    with ExitStack() as terminals:
        test_tutorials.Reader(tmp_path, terminals).follow(Path(released_pages()[page]))


@pytest.mark.parametrize("page", WITH_A_SERVER)
async def test_a_released_web_guide_works_as_written(page: str, reused, tmp_path: Path) -> None:
    await test_web_guides.test_a_web_guide_works_as_written(
        released_pages()[page], reused, tmp_path
    )


async def test_a_released_readme_works_as_written(reused, tmp_path: Path) -> None:
    reader = reader_on(reused, tmp_path)
    blocks = {
        block.language: block.text for block in manual.blocks(f"{released_files()}/README.md")
    }
    (reader.folder / "hello.yaml").write_text(blocks["yaml"])
    printed = await asyncio.to_thread(reader.output, "titan run hello.yaml")
    assert f"{len(blocks['yaml'].splitlines())} lines" in printed
    (reader.folder / "squares.py").write_text(blocks["python"])
    assert await asyncio.to_thread(reader.output, "python squares.py") == "[0, 1, 4, 9, 16]\n"


def test_released_commands_fields_and_imports_still_exist(tmp_path: Path) -> None:
    problems = {}
    for page, path in released_pages().items():
        (folder := tmp_path / page).mkdir(parents=True)
        (folder / "pyproject.toml").write_text(PYPROJECT)
        blocks = [block for block in manual.blocks(path) if block.language in manual.VALIDATORS]
        for block in blocks:
            for name in re.findall(r"\b\w+\.(?:py|sh|txt|json)\b", block.text):
                (folder / name).touch()
            if block.file:
                (folder / Path(block.file).name).write_text(block.text)
        for block in blocks:
            try:
                if re.search(r"(?m)^jobs:", block.text) and "runs-on" not in block.text:
                    # Titan's parser accepts more than the plain one that `validate` tries first.
                    parse_pipeline(block.text.encode(), path=folder / "pipeline.yaml")
                else:
                    manual.validate(block, folder)
            except Exception as error:
                problems[f"{page}:{block.line}"] = repr(error)
    assert not problems, json.dumps(problems, indent=1)
