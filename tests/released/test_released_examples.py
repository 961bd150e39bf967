"""The examples of the latest release do what their READMEs say, judged by its own checks."""

from __future__ import annotations

import ast
import functools
import re
import runpy
from pathlib import Path
from typing import Any

import pytest

from tests.examples import test_examples as today
from tests.examples.test_examples import Stage, stage  # noqa: F401
from tests.released.releases import released_files
from titan.pipeline_file.loader import load_pipeline
from titan.sdk import TitanClient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

NOT_RUN = {
    "dagster": "Dagster does not support this Python.",
    "shop": "It needs PostgreSQL, Redis and Caddy, so its pipeline files are only loaded.",
}
# The release checked these examples in other tests. Each pattern must match what the README prints.
PRINTS = {
    "agents": r"round 1: The tests fail.*round 2: The tests pass.*\n\[\S+\.md:\d+\] ",
    "functions": r"π is about (3\.1\d+)\n.*: 9 jobs\n.*π is about \1\n",
    "gate": r"beta.*first try.*thrown away",
    "services": r"says: [^\n]*1.*rolled back: hello",
}


def program_of(example: Path) -> dict[Path, object]:
    """Return what decides an example's behavior: its commands, and its files without comments."""
    found: dict[Path, object] = {}
    for path in example.rglob("*.*"):
        name = path.relative_to(example)
        if path.suffix == ".py":
            found[name] = re.sub(
                r'(?ms)^ *""".*?"""$', "", ast.unparse(ast.parse(path.read_text()))
            )
        elif path.name == "README.md":
            found[name] = re.findall(r"(?s)```sh\n.*?```", path.read_text())
        elif path.is_file() and path.suffix != ".pyc":
            found[name] = path.read_bytes()
    return found


def distinct_examples() -> list[str]:
    """Leave out the examples that today's tests run unchanged."""
    seen = [program_of(today.EXAMPLES / name) for name in today.folders()]
    folders = sorted(path.parent for path in released_files().glob("examples/*/README.md"))
    return [one.name for one in folders if one.name not in NOT_RUN and program_of(one) not in seen]


@functools.cache
def released_suite() -> dict[str, Any]:
    return runpy.run_path(str(released_files() / "tests/examples/test_examples.py"))


def follow(stage: Stage, lines: list[str], *, cwd: Path) -> str:  # noqa: F811
    """Run a README that a person takes part in: wait where they would, and answer questions with yes."""
    printed = ""
    with TitanClient(stage.masters) as client:
        for line in lines:
            if line.startswith(("titan gates", "titan reject")):
                changes = client.runs.watch(client.runs.list()[0].id)
                assert any("WAITING" in change.run.jobs for change in changes)
            typed = line.replace("# exit code 1", "; test $? = 1")
            typed = typed.replace("/tmp/titan-releases", str(cwd / "published"))
            printed += stage.run(f"{typed} <<< y" if "coder.py" in line else typed, cwd=cwd)
            if line.startswith(("titan approve", "titan reject")):
                client.runs.wait(client.runs.list()[0].id, timeout=60)
    return printed


@pytest.mark.parametrize("name", distinct_examples())
def test_a_released_example_does_what_its_readme_says(
    stage: Stage,  # noqa: F811
    name: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    root, released = released_files(), released_suite()
    lines = released["commands"](name)
    if name in PRINTS:
        if name == "agents" and "sandbox" not in stage.run("titan workers list --json"):
            pytest.skip("bubblewrap does not work here")
        cwd = root if "examples/" in lines[0] else root / "examples" / name
        printed = follow(stage, lines, cwd=cwd)
        assert re.search(PRINTS[name], printed, re.DOTALL), printed
        return
    check = released["CHECKS"][name]
    monkeypatch.setattr(today, "EXAMPLES", root / "examples")
    if name == "ci":  # At full size, it would run the release's unit tests, which import internals.
        root = today.small_repository(tmp_path)
    elif name in today.SMALLER:
        root, check = today.SMALLER[name](tmp_path), today.CHECKS[name]
    check([stage.run(line, cwd=root) for line in lines])


def test_what_is_not_run_is_valid_or_listed() -> None:
    examples = released_files() / "examples"
    pipelines = [load_pipeline(path) for path in examples.glob("shop/**/*.yaml")]
    assert [bool(pipeline.spec.jobs) for pipeline in pipelines] == [True] * 3
    internal = [path for path in examples.rglob("*.py") if today.internal_imports(path)]
    assert not internal
