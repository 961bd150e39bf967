"""What the options of `titan run` and `titan init` make of a project."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.spec.test_project_environment import write
from titan.cli import main as cli_main
from titan.cli.submit.work import Asked, Words, work_of
from titan.cli.submit.work_environment import check_environment, missing_package_hint
from titan.errors import InvalidSpec, UserError
from titan.pipeline_file.loader import load_pipeline
from titan.sdk import TitanJob
from titan.sdk.jobs.packing import Project, pack
from titan.spec.environments import EnvironmentSpec, SetupSpec

PROJECT = '[project]\nname = "a"\n'


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "project"
    folder.mkdir()
    monkeypatch.chdir(folder)
    return folder


def spec_of(*words: str, **asked):
    work = work_of(Words(words, is_command=True), Asked(**asked))
    return TitanJob(work.name, **work.how).to_spec()


def test_options_become_fields_and_extend_the_defaults(here: Path) -> None:
    (here / "pyproject.toml").write_text(f'{PROJECT}[tool.titan]\nenvironment = {{groups = ["a"]}}')
    spec = spec_of("x", with_=("six",), python="3.12", secret=("KEY",), sandbox=True, group=("b",))
    assert (spec.requirements, spec.python, spec.isolation) == (("six",), "3.12", "sandbox")
    assert (list(spec.secrets), spec.environment) == (["KEY"], EnvironmentSpec(groups=("a", "b")))
    spec = spec_of("x", image="alpine", network=True)
    assert (spec.isolation, spec.image, spec.environment) == ("container", "alpine", None)
    (here / "a.py").write_text("# /// script\n# dependencies = []\n# ///\n")
    (here / "pyproject.toml").unlink()
    assert spec_of("python", "a.py", environment="auto").environment.source == "a.py"


def test_files_from_outside_are_placed_in_the_folder_and_arguments_follow(here: Path) -> None:
    for name in ("data/a.csv", "project/ignored/b.csv", "other/ignored"):
        (here.parent / name).parent.mkdir(exist_ok=True)
        (here.parent / name).touch()
    words = Words(("x", "--from=../data/a.csv", "./ignored/b.csv", "data"), is_command=True)
    work = work_of(words, Asked(in_=("../data", "ignored")))
    assert sorted(work.inputs.files) == ["data/a.csv", "ignored/b.csv"]
    assert work.how["command"][1:] == [b"--from=data/a.csv", b"./ignored/b.csv", b"data"]
    with pytest.raises(UserError, match="already has"):
        work_of(words, Asked(in_=("../other/ignored",)))


def test_a_missing_module_names_the_option_that_helps(here: Path) -> None:
    def hint(**asked) -> str:
        output = "E   ModuleNotFoundError: No module named 'six.moves'\n1 error"
        return missing_package_hint(
            output, "", spec=spec_of("x", **asked), folder=here, script=None
        )

    assert "--with PACKAGE" in hint()
    (here / "requirements.txt").touch()
    assert "--environment auto` to install the dependencies in requirements.txt" in hint()
    assert "six is not in the environment" in hint(environment="auto")
    assert not hint(image="alpine")


def test_init_writes_a_pipeline_that_tests_the_project(here: Path) -> None:
    (here / "test_it.py").touch()
    (here / "pyproject.toml").write_text(f'{PROJECT}optional-dependencies.test = ["pytest"]')
    (here / "package.json").write_text('{"scripts": {"test": "x"}}')
    (here / "package-lock.json").touch()
    assert cli_main.run(["init"]) == 0
    python, node = load_pipeline(here / "pipeline.yaml").spec.jobs
    assert python.shell == b"python -m pytest"  # without a build system it is not installed
    assert python.environment == EnvironmentSpec(extras=("test",))
    assert node.setup == SetupSpec(run="npm ci", key=("package.json", "package-lock.json"))
    assert not (here / "report.py").exists()


WORKSPACE = '[tool.uv]\nworkspace.members = ["*"]\nsources.my-lib.workspace = true\n'
NEEDS = 'dependencies = ["My_Lib>=1"]\n'


@pytest.mark.parametrize(
    ("above", "own"),
    [
        (WORKSPACE, NEEDS),
        (WORKSPACE, '[dependency-groups]\ndev = [{include-group = "b"}]\nb = ["my-lib"]'),
        (WORKSPACE, 'dependencies = ["a[b]"]\noptional-dependencies.b = ["my-lib"]'),
        ('[tool.uv]\nworkspace.members = ["project"]\nsources.my-lib.index = "own"', NEEDS),
        ("", f'{NEEDS}[tool.uv.sources]\nmy-lib.path = "../lib"'),
        ("", 'dependencies = ["my-lib @ file:///${PROJECT_ROOT}/../lib"]'),
        ("", '[tool.poetry.dependencies]\nmy-lib = {path = "../lib", develop = true}'),
    ],
)
def test_a_project_that_needs_code_beside_it_is_uploaded_with_it_or_refused(
    here: Path, above: str, own: str
) -> None:
    pipeline = "jobs: [{id: a, command: x, environment: auto}]"
    write(here, {"pyproject.toml": PROJECT + own, "p.yaml": pipeline})
    write(here.parent, {"pyproject.toml": above, "lib/pyproject.toml": "project.name = 'my.lib'"})
    work = work_of(Words(("pytest", "-x"), is_command=True), Asked(environment="auto"))
    job = TitanJob(work.name, **work.how)
    with pytest.raises(InvalidSpec, match="my-lib"):
        load_pipeline(here / "p.yaml")
    with pytest.raises(InvalidSpec, match="my-lib"):
        pack([TitanJob("a", command="x", environment="auto")], project=Project(here))
    assert (work.folder, job.to_spec().environment) == (
        here.parent,
        EnvironmentSpec(source="project"),
    )
    check_environment(job.to_spec(), folder=work.folder, script=None, inputs=work.inputs)
    (here.parent / "p.yaml").write_text(pipeline.replace("auto", "project"))
    load_pipeline(here.parent / "p.yaml")


@pytest.mark.parametrize(
    ("above", "own"),
    [
        (
            f"{WORKSPACE}sources.a.workspace = true",
            'dependencies = ["six"]\noptional-dependencies.b = ["my-lib"]',
        ),
        (f'{WORKSPACE}workspace.exclude = ["project"]', NEEDS),
    ],
)
def test_a_project_that_needs_no_other_member_runs_alone(here: Path, above: str, own: str) -> None:
    pipeline = "jobs: [{id: a, command: x, environment: auto}]"
    write(here, {"pyproject.toml": PROJECT + own, "p.yaml": pipeline})
    write(here.parent, {"pyproject.toml": above, "lib/pyproject.toml": "project.name = 'my.lib'"})
    assert load_pipeline(here / "p.yaml").spec.jobs[0].environment == EnvironmentSpec()


@pytest.mark.parametrize(("packages", "unused"), [(0, "uv"), (1, "uv"), (2, "poetry")])
def test_a_lock_without_dependencies_yields_to_that_of_poetry(here, packages, unused) -> None:
    files = {
        "pyproject.toml": f'{PROJECT}[tool.poetry.group.dev.dependencies]\npytest = "*"',
        "uv.lock": '[[package]]\nname = "a"\n' * packages,
        "poetry.lock": '[[package]]\nname = "pytest"\n',
        "p.yaml": "jobs: [{id: a, command: x, environment: auto}]",
    }
    write(here, files)
    assert f"not used: {unused}.lock" in load_pipeline(here / "p.yaml").notes[0]
