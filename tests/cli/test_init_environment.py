"""`titan init` gives the tests the packages, data and options that the project gives them."""

from __future__ import annotations

import subprocess

import pytest
import yaml
from click.testing import CliRunner

from tests.cli.test_init import PROJECT, jobs_for
from tests.cli.test_init_declared import BASE, CI, exit_code, make
from titan.cli.submit.init import init, pipeline_for

NAMES = f"""{PROJECT}
[project.optional-dependencies]
cli = ["six"]
a-b = ["idna"]
[dependency-groups]
dev = ["pytest"]
more = ["attrs"]
"""
CLI, ALL = {"extras": ["cli"]}, {"extras": ["cli", "a-b"]}
BOTH = CLI | {"groups": ["more"]}
CONFLICT = NAMES + '[tool.uv]\nconflicts = [[{extra = "a_b"}, {%s}]]'
LINTING = NAMES.replace("idna", "pytest-ruff")


def ci(*steps: str) -> dict[str, str]:
    return {CI: yaml.dump({"jobs": {"t": {"steps": [{"run": one} for one in steps]}}})}


def job_for(folder, files):
    jobs_for(folder, {"pyproject.toml": NAMES, "test_a.py": ""} | files)
    detected = pipeline_for(folder)
    assert detected is not None
    return yaml.safe_load(detected.text)["jobs"][0]


@pytest.mark.parametrize(
    ("files", "environment"),
    [
        ({"tox.ini": "[testenv]\nextras =\n cli\n old: a-b\ndependency_groups = dev, more"}, BOTH),
        ({"tox.toml": 'env_run_base = {extras = ["cli"], dependency_groups = ["more"]}'}, BOTH),
        ({"pyproject.toml": f'{NAMES}[tool.tox.env_run_base]\nextras = ["cli"]'}, CLI),
        (ci("uv sync --all-extras", "uv run pytest"), ALL),
        (ci("uv sync --all-extras --no-extra a_b --all-groups", "make test"), BOTH),
        (ci("poetry install -E 'cli unknown' --with=more", "pytest"), BOTH),
        (ci("pdm install -G cli,more", "pdm run test"), BOTH),
        (ci("python -m pip install -e '.[cli]' 'other[a-b]'", "pytest"), CLI),
        (make("uv run --extra=cli --with more pytest --extra a-b"), CLI),
        ({"Makefile": "install:\n\tuv sync --extra cli\ntest: install\n\tpytest"}, CLI),
        ({"noxfile.py": "def unit(s):\n s.install('.[cli,A_b]')\n s.run('pytest')"}, ALL),
        ({"hatch.toml": '[envs.default]\nfeatures = ["cli"]\n[envs.test.scripts]\na = "b"'}, CLI),
        (make("uv run --all-extras pytest") | {"pyproject.toml": CONFLICT % 'extra = "cli"'}, CLI),
        (make("uv run --all-extras pytest") | {"pyproject.toml": CONFLICT % 'group = "dev"'}, CLI),
        (make("uv run --all-extras pytest") | {"pyproject.toml": LINTING}, CLI),
        (ci("uv sync --all-extras", "uv build"), "auto"),
        (ci("cd other && uv run --all-extras pytest"), "auto"),
        (ci("uv sync --all-extras", "pytest --codspeed"), "auto"),
        ({"tox.ini": "[testenv:docs]\nextras = cli", "hatch.toml": "["}, "auto"),
    ],
)
def test_declared_extras_and_groups_are_selected(tmp_path, files, environment):
    assert job_for(tmp_path, files)["environment"] == environment


def test_the_packages_of_hatch_are_added(tmp_path):
    hatch = '[envs.hatch-test]\nextra-dependencies = ["six==1.*", "a @ {root:uri}/a"]'
    job = job_for(tmp_path, {"pyproject.toml": PROJECT, "hatch.toml": hatch})
    assert job["requirements"] == ["pytest", "six==1.*"]


@pytest.mark.parametrize("option", ["-p no:randomly", "-pno:randomly"])
def test_a_disabled_plugin_stays_disabled(tmp_path, capsys, option):
    job = job_for(tmp_path, make(f"pytest {option}"))
    assert (job["command"], capsys.readouterr().err) == ("pytest -p no:randomly", "")


def test_an_expression_of_just_is_one_word(tmp_path, capsys):
    line = "uv run {{ if py != '' { '-p ' + py } else { '' } }} --all-extras pytest {{args}}"
    job = job_for(tmp_path, {"justfile": f"test *args:\n    {line}"})
    assert (job["environment"], capsys.readouterr().err) == (ALL, "")


@pytest.mark.parametrize(("result", "code"), [(1, 0), (2, 1)])
def test_the_tests_of_test_suite_run(tmp_path, result, code):
    suite = "import doctest\ndef test_suite():\n    return doctest.DocTestSuite('app')"
    app = BASE["app.py"].replace("return 1", f"return {result}")
    (job,) = jobs_for(tmp_path, BASE | {"test_all.py": suite, "app.py": app})
    assert exit_code(tmp_path, job.shell) == code


@pytest.mark.parametrize(
    ("tracked", "reader", "pipeline"),
    [
        (".", "tests/paths.py", "pipeline-py.yaml"),
        ("py", "tests/paths.py", "py/pipeline.yaml"),
        (".", "docs/conf.py", "py/pipeline.yaml"),
    ],
)
def test_the_pipeline_is_above_the_tracked_data_of_tests(tmp_path, tracked, reader, pipeline):
    files = {"py/pyproject.toml": PROJECT, f"py/{reader}": "'../../data'", "data/a.txt": ""}
    jobs_for(tmp_path, files)
    for words in (["init", "-q"], ["add", tracked]):
        subprocess.run(["git", *words], cwd=tmp_path, check=True)
    assert CliRunner().invoke(init, [str(tmp_path / "py")]).exit_code == 0
    assert [*tmp_path.rglob("*.yaml")] == [tmp_path / pipeline]
