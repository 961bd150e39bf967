"""The programs in the manuals of past releases give the results that those manuals state."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cluster.test_upgrade import COMMITS
from tests.examples import manual, test_tutorials
from tests.frameworks import test_web_guides
from tests.integrations.test_guides_alone import SECURE, reader_of
from tests.released.releases import Reader, files_of, pages_of, reader_on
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
    "recipes/database-load.md": "It needs PostgreSQL.",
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

# The manual of 0.3.0 has no console blocks. These are its complete programs, by page and line, with a
# pattern of what each prints. Its other blocks are fragments or need other software, and are validated.
SCRIPTS = {
    "reference/error-codes.md:5": r"^not_found False ",
    "reference/python-api.md:5": r"\ACOMPLETED\n\Z",
    "run/attention.md:42": r"\A\Z",
    "run/pause-edit-rerun.md:30": r"\A\Z",
    "workflows/coordination.md:6": r"\A\Z",
    "workflows/dags.md:118": r"\A\[1, 4, 9\]\n\Z",
    "workflows/executor.md:5": rf"\A(?=(\d+\n){{100}}\Z)(\d+\n)*{2**99}$",
    "workflows/expressions.md:120": r"\A\Z",
    "workflows/functions.md:5": rf"\A3\n6\n3\n{re.escape(str(list(range(0, 200, 2))))}\n\Z",
    "workflows/load-once.md:5": r"\A\[\[1.0\], \[1.0, 2.0\]\]\n\Z",
    "workflows/python-sdk.md:5": r"\ACOMPLETED\n42\n\Z",
    "workflows/streaming.md:5": r"\A0\n1\n2\n\[0, 1, 2\]\n\Z",
    "workflows/transient-results.md:6": r"\A49999995000000.0\n\Z",
}
# These are given to `titan run`. Each has a job, a part of that job's log, and its output.
RUNS = {
    "agents/budgets.md:5": ("lead", "lead\n", None),
    "agents/budgets.md:46": ("example", "", {"left": None}),
    "agents/durable-execution.md:5": ("example", "Answer to: Answer to: How do we", None),
    "agents/durable-execution.md:43": ("example", "", None),
    "agents/durable-execution.md:59": ("example", "On\nstreams\n", None),
    "agents/waiting.md:5": ("child", "hello\n", None),
    "concepts/pipelines-runs-jobs.md:6": ("report", "3 rows\n", None),
    "get-started/quickstart.md:38": ("train", "trained on 2 rows with --epochs 3\n", {"rows": 2}),
    "run/results.md:6": ("report", "", {"orders": 1048}),
    "workflows/artifacts.md:6": ("check", "100\n", None),
    "workflows/caching.md:6": ("train", "", 42),
    "workflows/concurrency.md:6": ("load", "", None),
    "workflows/dags.md:6": ("report", "a long word\n", None),
    "workflows/expressions.md:6": ("load", "loading 7000 rows of monday\n", None),
    "workflows/pipeline-files.md:6": ("greet", "hello world\n", None),
    "workflows/retries-timeouts.md:6": ("fetch", "", None),
    "workflows/secrets.md:12": ("load", "to postgres://etl:***@db/main\n", None),
    "workflows/transient-results.md:29": ("count", "", None),
    "workflows/volumes.md:5": ("count", "1 data/runs.txt\n", None),
}


def program_of(page: str) -> list[tuple[str, str]]:
    return [(block.text, block.needs) for block in manual.blocks(page)]


def distinct_pages(release: str) -> list[str]:
    """Leave out the pages whose blocks `tests/examples` follows unchanged, or a later release has too."""
    releases = list(COMMITS)
    later = [pages_of(one) for one in releases[releases.index(release) + 1 :]]
    return [
        page
        for page, path in pages_of(release).items()
        if page not in ONLY_VALIDATED
        and not page.startswith(("reference/", "contribute/"))
        and manual.followed(path)
        and all(page not in pages or program_of(pages[page]) != program_of(path) for pages in later)
        and (
            page not in manual.GUIDES
            or page.startswith(manual.ALONE)
            or program_of(page) != program_of(path)
        )
    ]


GUIDES = [
    (release, page)
    for release in list(COMMITS)[1:]
    for page in distinct_pages(release)
    if not page.startswith((*TUTORIALS, *WITH_A_SERVER))
]
FOR_OPERATORS = [guide for guide in GUIDES if guide[1].startswith(NEED_A_CLUSTER)]


@pytest.mark.parametrize(("release", "page"), [one for one in GUIDES if one not in FOR_OPERATORS])
async def test_a_released_guide_works_as_written(release, page, reused, tmp_path: Path) -> None:
    await asyncio.to_thread(reader_on(reused, tmp_path).follow, pages_of(release)[page])


@pytest.mark.parametrize(("release", "page"), FOR_OPERATORS)
async def test_a_released_operators_guide_works_as_written(release, page, tmp_path: Path) -> None:
    async with reader_of(page, tmp_path, need=pytest.fail, ports=quiet_ports(1)) as strict:
        strict.folder.rmdir()
        reader = Reader(tmp_path, env=strict.env, places=strict.places)
        await asyncio.to_thread(reader.follow, pages_of(release)[page])


@pytest.mark.parametrize(
    ("release", "page"),
    [
        (release, page)
        for release in COMMITS
        for page in distinct_pages(release)
        if page.startswith(TUTORIALS)
    ],
)
def test_a_released_tutorial_works_as_written(release: str, page: str, tmp_path: Path) -> None:
    with ExitStack() as terminals:
        test_tutorials.Reader(tmp_path, terminals).follow(Path(pages_of(release)[page]))


@pytest.mark.parametrize("page", WITH_A_SERVER)
async def test_a_web_guide_of_0_5_works_as_written(page: str, reused, tmp_path: Path) -> None:
    await test_web_guides.test_a_web_guide_works_as_written(
        pages_of("0.5.0")[page], reused, tmp_path
    )


def save_program(place: str, folder: Path) -> str:
    """Save a block of 0.3.0 beside the files of its page, and return its file's name."""
    page, _, line = place.partition(":")
    blocks = {block.line: block for block in manual.blocks(pages_of("0.3.0")[page])}
    for block in blocks.values():
        if block.file:
            (folder / block.file).write_text(block.text)
    program = blocks[int(line)]
    name = "example.py" if program.language == "python" else "example.yaml"
    (folder / name).write_text(program.text)
    return name


ATTENTION = "run/attention.md:42"  # It lists all namespaces, so it needs a cluster of its own.


@pytest.mark.parametrize("place", [one for one in SCRIPTS if one != ATTENTION])
async def test_a_script_of_0_3_prints_its_result(place: str, reused, tmp_path: Path) -> None:
    await check_script(place, reader_on(reused, tmp_path))


async def test_the_attention_script_of_0_3_prints_its_result(single, tmp_path: Path) -> None:
    await check_script(ATTENTION, reader_on(single, tmp_path))


async def check_script(place: str, reader) -> None:
    printed = await asyncio.to_thread(reader.output, f"python {save_program(place, reader.folder)}")
    assert re.search(SCRIPTS[place], printed, re.MULTILINE), printed


@pytest.mark.parametrize("place", RUNS)
async def test_a_run_of_0_3_has_its_result(place: str, reused, tmp_path: Path) -> None:
    reader, client, (job, logged, output) = reader_on(reused, tmp_path), reused.client, RUNS[place]
    await client.set_secret("PG_PASSWORD", "correct-horse")
    await asyncio.to_thread(reader.output, f"titan run {save_program(place, reader.folder)}")
    (run,) = await client.list_runs()
    assert (await client.get_job(job, run.id)).state == "COMPLETED"
    assert logged in await client.fetch_logs(job, run.id)
    assert await client.get_output(job, run.id) == output


@pytest.mark.parametrize("release", COMMITS)
async def test_a_released_readme_works_as_written(release: str, reused, tmp_path: Path) -> None:
    reader = reader_on(reused, tmp_path)
    blocks = {
        block.language: block.text for block in manual.blocks(f"{files_of(release)}/README.md")
    }
    (reader.folder / "hello.yaml").write_text(blocks["yaml"])
    printed = await asyncio.to_thread(reader.output, "titan run hello.yaml")
    assert f"{len(blocks['yaml'].splitlines())} lines" in printed
    if release != "0.3.0":
        (reader.folder / "squares.py").write_text(blocks["python"])
        assert await asyncio.to_thread(reader.output, "python squares.py") == "[0, 1, 4, 9, 16]\n"


@pytest.mark.parametrize("release", COMMITS)
def test_released_commands_fields_and_imports_still_exist(release: str, tmp_path: Path) -> None:
    problems = {}
    for page, path in pages_of(release).items():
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
