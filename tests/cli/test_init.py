"""`titan init` writes a project's usual test command, and names what it has passed over."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.contract.programs import write_files
from titan.cli import main as cli_main
from titan.cli.submit.init import declaration_in, pipeline_for
from titan.pipeline_file.loader import load_pipeline
from titan.project.edition import edition_for
from titan.spec.environments import EnvironmentSpec
from titan.spec.model import JobSpec

PROJECT = '[project]\nname = "p"\nversion = "1"\n'
TESTED = {"pyproject.toml": PROJECT, "tests/test_a.py": ""}
DBT = {"dbt_project.yml": "", "profiles.yml": "p:\n  a:\n    type: duckdb"}
NODE = '{"scripts": {"test": "x"}}'
PYTEST = "python -m pytest"


def jobs_for(folder: Path, files: dict[str, str]) -> tuple[JobSpec, ...]:
    write_files(folder, files)
    assert cli_main.run(["init", str(folder)]) == 0
    return load_pipeline(folder / "pipeline.yaml").spec.jobs


@pytest.mark.parametrize(
    ("files", "commands"),
    [
        (TESTED, [PYTEST]),
        ({"a_test.py": ""}, [PYTEST]),
        ({"setup.py": "", "tests.py": ""}, [f"{PYTEST} tests.py"]),
        ({"requirements.txt": "", "manage.py": ""}, ["python manage.py test"]),
        ({"requirements.txt": "", "Makefile": "test:\n\tx"}, ["make test"]),
        ({"requirements.txt": "", "Makefile": "deploy:\n\tx"}, ["python -m compileall -q ."]),
        ({"Makefile": "test := 1\r\ncheck lint: all\r\n"}, ["make check"]),
        ({"requirements.txt": "dbt-duckdb", **DBT}, ["dbt build"]),
        ({"packages.yml": "", **DBT}, ["dbt deps && dbt build"]),
        ({"package.json": f"\ufeff{NODE}", "yarn.lock": "", **TESTED}, [PYTEST, "yarn run test"]),
        (
            {"my api/requirements.txt": "", "my api/test_a.py": "", "my-api/package.json": NODE},
            [f"cd './my api' && {PYTEST}", "cd ./my-api && npm run test"],
        ),
        (
            {"ä/package.json": NODE, "ö/package.json": NODE, "ö/inner/package.json": NODE},
            ["cd './ä' && npm run test", "cd './ö' && npm run test"],
        ),
    ],
)
def test_each_kind_of_project_gets_its_usual_command(tmp_path, files, commands):
    jobs = jobs_for(tmp_path, files)
    assert [job.shell.decode() for job in jobs] == commands
    assert {job.edition for job in jobs} == {3}


def test_the_example_has_edition_3(tmp_path):
    assert {job.edition for job in jobs_for(tmp_path, {})} == {3}


@pytest.mark.parametrize(
    ("declared", "environment", "added"),
    [
        ("", EnvironmentSpec(), ("pytest",)),
        ('dependencies = ["pytest"]', EnvironmentSpec(), ()),
        ('optional-dependencies.tests = ["six"]', EnvironmentSpec(extras=("tests",)), ("pytest",)),
        ('[dependency-groups]\ndev = []\ntest = ["pytest"]', EnvironmentSpec(groups=("test",)), ()),
    ],
)
def test_pytest_is_added_only_if_the_test_packages_lack_it(tmp_path, declared, environment, added):
    (job,) = jobs_for(tmp_path, {**TESTED, "pyproject.toml": PROJECT + declared})
    assert (job.environment, job.requirements) == (environment, added)


def test_a_list_of_test_requirements_is_installed(tmp_path):
    (plain,) = jobs_for(tmp_path / "a", {**TESTED, "requirements-dev.txt": "pytest==8"})
    assert (plain.requirements_file, plain.setup) == ("requirements-dev.txt", None)
    (local,) = jobs_for(tmp_path / "b", {**TESTED, "requirements/test.txt": "-e .\npytest"})
    assert local.setup.run == "python -m pip install -r requirements/test.txt"


def test_task_runners_workflows_and_other_projects_are_named(tmp_path):
    others = ["Makefile", "tox.ini", "web/package.json", ".github/workflows/ci.yml"]
    write_files(tmp_path, {**TESTED, **dict.fromkeys(others, ""), "docs/requirements.txt": ""})
    assert pipeline_for(tmp_path).passed_over == others


def test_a_member_that_needs_another_gets_its_pipeline_in_the_workspace(tmp_path):
    files = {
        "pyproject.toml": '[tool.uv]\nworkspace.members = ["*"]\nsources.lib.workspace = true',
        "app/pyproject.toml": f'{PROJECT}dependencies = ["lib"]',
        "app/test_a.py": "",
        "lib/pyproject.toml": 'project.name = "lib"',
    }
    write_files(tmp_path, files)
    assert cli_main.run(["init", str(tmp_path / "app")]) == 0
    (job,) = load_pipeline(tmp_path / "pipeline-app.yaml").spec.jobs
    assert (job.environment.source, job.shell.decode()) == ("app", f"cd ./app && {PYTEST}")


@pytest.mark.parametrize(
    ("files", "below"),
    [
        ({}, "."),
        ({"requirements.txt": ""}, "."),
        ({"pyproject.toml": PROJECT.rstrip()}, "scripts"),
        ({"pyproject.toml": "\ufeff" + PROJECT.replace("\n", "\r\n")}, "."),
        ({"api/pyproject.toml": PROJECT, "web/package.json": NODE}, "api"),
    ],
)
def test_the_scripts_of_a_new_project_have_edition_3(tmp_path, files, below):
    jobs_for(tmp_path, files)
    assert edition_for(tmp_path / below) == 3
    for name, text in files.items():
        written = (tmp_path / name).read_bytes().decode()
        assert written.startswith(text)
        assert written.count("\r") in (0, written.count("\n"))


@pytest.mark.parametrize("name", ["requirements.txt", "setup.py", "environment.yml"])
def test_the_new_pyproject_does_not_change_the_environment(tmp_path, name):
    write_files(tmp_path, {name: "dependencies: [python]" * name.endswith(".yml")})
    before = declaration_in(tmp_path)
    jobs_for(tmp_path, {})
    after = declaration_in(tmp_path)
    assert (after.kind, after.file, after.is_package) == (before.kind, name, before.is_package)


@pytest.mark.parametrize(
    "text",
    ['[tool.titan]\nsetup = "true"', "[tool.titan]\nedition = 1", "tool = {ruff = {}}"],
)
def test_a_project_that_has_settings_for_titan_or_no_room_for_them_is_only_told(
    tmp_path, text, capsys
):
    jobs_for(tmp_path, {"pyproject.toml": text})
    assert (tmp_path / "pyproject.toml").read_text() == text
    assert "`edition = 3`" in capsys.readouterr().err


def test_a_folder_inside_a_project_gets_no_pyproject_of_its_own(tmp_path, capsys):
    write_files(tmp_path, {"pyproject.toml": PROJECT})
    jobs_for(tmp_path / "flows", {})
    assert [one.read_text() for one in tmp_path.rglob("pyproject.toml")] == [PROJECT]
    assert "`edition = 3`" in capsys.readouterr().err


def test_the_home_folder_gets_no_edition_for_all_scripts_below_it(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    jobs_for(tmp_path, {})
    assert edition_for(tmp_path) == 1


@pytest.mark.parametrize(
    ("file", "head", "setting", "edition", "is_noted"),
    [
        ("pipelines/below.yaml", "", "edition = 3", 1, True),
        ("top.yaml", "project: false", "edition = 3", 1, True),
        ("top.yaml", "", "edition = 3", 3, False),
        ("pipelines/below.yaml", "edition: 1", "edition = 3", 1, False),
        ("pipelines/below.yaml", "", "", 1, False),
        ("pipelines/below.yaml", "", "edition = 9", 1, False),
    ],
)
def test_a_file_that_misses_the_edition_of_its_project_keeps_its_own_and_says_so(
    tmp_path, *, file, head, setting, edition, is_noted
):
    pipeline = f"{head}\njobs: [{{id: a, command: date}}]"
    write_files(tmp_path, {"pyproject.toml": f"[tool.titan]\n{setting}", file: pipeline})
    loaded = load_pipeline(tmp_path / file)
    assert loaded.edition == edition
    assert ["`edition: 3`" in note for note in loaded.notes] == [True] * is_noted
