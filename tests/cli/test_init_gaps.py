"""`titan init` installs what the tests need, or names what the job lacks."""

from __future__ import annotations

import sys

import pytest

from tests.cli.test_init import PROJECT, jobs_for
from tests.cli.test_init_declared import CI, make
from tests.cli.test_init_environment import ci
from tests.cli.test_init_runners import text_for
from tests.cli.test_init_settings import PACKAGE, tox, workflow

EXTRAS = f"""{PROJECT}[project.optional-dependencies]
all = ["PyYAML", "rich"]
y = ["PyYAML>=6"]
ml = ["torch", "einops"]
"""
GUARD = "try:\n import yaml\n HAS = True\nexcept ImportError:\n "
CODE = PACKAGE | {"src/p/__init__.py": f"{GUARD}HAS = False"}


@pytest.mark.parametrize(
    "test",
    [
        "pytest.importorskip('yaml.nodes')",
        f"{GUARD}raise unittest.SkipTest()",
        f"{GUARD}yaml = None\nmark = pytest.mark.skipif(yaml is None)",
        "if not find_spec('yaml'): pytest.skip()",
        "def has(): return util.find_spec('yaml')\nmark = skipUnless(has())",
        "import p\nmark = skipUnless(p.HAS)",
        f"{GUARD}pass\nelse:\n def test_a(): 1",
        f"{GUARD}HAS = False\nif HAS:\n class TestA: 1",
        "def f():\n try:\n  import yaml\n  return\n except ImportError: pass\n pytest.skip()",
        "def test_a():\n try: import yaml\n except ImportError: return",
        "import p\ndef test_a():\n if not p.HAS: return",
        "with suppress(ImportError):\n import yaml\n CASES.append(yaml)",
    ],
)
def test_a_package_without_which_tests_skip_is_selected_or_named(tmp_path, capsys, test):
    jobs_for(tmp_path, CODE | {"tests/test_a.py": test})
    assert "tests will be skipped without yaml," in capsys.readouterr().err
    (job,) = jobs_for(tmp_path, {"pyproject.toml": EXTRAS})
    assert (job.environment.extras, capsys.readouterr().err) == (("y",), "")


@pytest.mark.parametrize("module", ["torch", "einops"])
def test_a_huge_extra_is_selected_only_if_ci_does(tmp_path, capsys, module):
    files = {"pyproject.toml": EXTRAS, "test_a.py": f"importorskip('{module}')"}
    assert not jobs_for(tmp_path, files)[0].environment.extras
    assert f"without {module}" in capsys.readouterr().err
    (job,) = jobs_for(tmp_path, ci("pip install -e .[ml]", "pytest"))
    assert (job.environment.extras, capsys.readouterr().err) == (("ml",), "")


@pytest.mark.parametrize(
    "files",
    [
        {
            "test_b.py": f"{GUARD}import json\nskipIf(WINDOWS)\nimportorskip('ssl')\nimportorskip('p.c')"
        },
        tox("usedevelop = true"),
        tox("[tox]\nskipsdist = true\nenvlist = py{38,399}"),
        ci("pip install -e .", "pytest"),
        ci("pip install --group dev --upgrade-strategy eager", "pytest"),
        make("pytest | tail -n +5"),
        ci("git fetch --tags", "twine check dist/*", "pytest", "mv .coverage .coverage.1"),
    ],
)
def test_what_changes_no_result_is_not_named(tmp_path, capsys, files):
    jobs_for(tmp_path, CODE | files)
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    ("files", "words"),
    [
        (tox(""), "missing from the wheel"),
        (ci("pip install '.[a]'", "pytest"), "missing from the wheel"),
        (ci("pip install dist/*.whl", "pytest"), "missing from the wheel"),
        (tox("deps =\n rich\n old: rich<9\n a,b: lxml>1"), "lacks lxml, which tox"),
        (tox("[tox]\nenvlist = py{37,38}-a"), f"3.7 to 3.8, not 3.{sys.version_info[1]}"),
        (workflow(job="strategy: {matrix: {python: [3.9, '3.10']}}"), "3.9 to 3.10"),
        (
            {
                CI: "jobs: {t: {steps: [{with: {environment-file: ci/e.yml}}, {run: pytest}]}}",
                "ci/e.yml": "dependencies: [python=3, pytest, 'c::lxml =5', {pip: [rich]}]",
            },
            "lacks lxml, rich, which CI installs from ci/e.yml",
        ),
    ],
)
def test_a_difference_from_the_own_environment_is_named(tmp_path, capsys, files, words):
    assert words in text_for(tmp_path, CODE | files)
    assert words in capsys.readouterr().err


@pytest.mark.parametrize(
    "text",
    [
        '[tool.poetry.group.dev]\noptional = true\ndependencies = {pytest = "*"}',
        '[dependency-groups]\ndev = ["pytest"]\n[tool.uv]\ndefault-groups = []',
    ],
)
def test_a_dev_group_that_is_no_default_is_selected(tmp_path, text):
    (job,) = jobs_for(tmp_path, PACKAGE | {"pyproject.toml": PROJECT + text})
    assert job.environment.groups == ("dev",)


def test_a_package_that_is_only_named_after_pytest_does_not_provide_it(tmp_path):
    files = {"pyproject.toml": f'{PROJECT}[dependency-groups]\ndev = ["flake8-pytest-style"]'}
    assert "requirements: [pytest]" in text_for(tmp_path, PACKAGE | files)


@pytest.mark.parametrize(
    ("files", "field"),
    [
        (tox("deps = mamba", "mamba"), "requirements: [mamba]"),
        (ci("mamba") | {"test-requirements.txt": "mamba"}, '"test-requirements.txt"'),
        (make("mamba") | {"pyproject.toml": f'{EXTRAS}s = ["mamba"]'}, "extras: [s]"),
    ],
)
def test_the_only_declared_runner_is_run(tmp_path, files, field):
    text = text_for(tmp_path, PACKAGE | files)
    assert field in text
    assert text.endswith("command: mamba\n")
    assert "Not run" not in text


@pytest.mark.parametrize("files", [tox("", "mamba"), tox("deps = vulture", "vulture")])
def test_an_undeclared_runner_or_a_linter_does_not_replace_pytest(tmp_path, files):
    assert jobs_for(tmp_path, PACKAGE | files)[0].shell == b"pytest"


OWN_RUNNER = {
    "pyproject.toml": PROJECT,
    "p/_test.py": "def test(lines): ...",
    "scripts/p": "import p",
    "TODO.md": "Write a plugin for pytest.",
    "tests/run-doctests.py": "import doctest, sys\ndoctest.testfile(sys.argv[1])",
} | make("coverage erase\n\tscripts/p $(OPTIONS) tests\n\tcoverage report --fail-under=9")


def test_a_target_that_starts_the_projects_own_runner_beats_a_guess(tmp_path):
    assert "[coverage]\n    command: make test\n" in text_for(tmp_path, OWN_RUNNER)


@pytest.mark.parametrize(
    "files",
    [
        {"p/a_test.py": "def test_a(): ..."},
        {"README.md": "Run pytest."},
        {"scripts/p": "docker compose up"},
        make("scripts/p\n\ttwine upload dist/*"),
        make("scripts/p\n\t-rm -r ~/.p"),
        make("scripts/p || true"),
        make("scripts/p | tee log"),
        {"Makefile": "test: install\n\tscripts/p"},
    ],
)
def test_an_unsafe_or_partial_target_and_a_script_without_its_argument_do_not_run(tmp_path, files):
    text = text_for(tmp_path, OWN_RUNNER | files)
    assert "command: pytest\n" in text
    assert "Not run, from tests/run-doctests.py" in text


def test_the_list_that_test_tasks_install_is_preferred(tmp_path):
    files = {f"requirements/{one}.txt": "pytest" for one in ("dev", "test")}
    files |= {"Makefile": "dev:\n\tpip install -r requirements/dev.txt"}
    text = text_for(
        tmp_path, PACKAGE | files | ci("pip install -r requirements/test.txt", "pytest")
    )
    assert 'requirements: "requirements/test.txt"' in text


def test_the_chosen_variant_of_a_matrix_of_extras_is_named(tmp_path):
    job = (
        "strategy: {matrix: {x: ['', '[y]', '[all]']}}, steps: [run: 'pip install .${{ matrix.x }}'"
    )
    files = {"pyproject.toml": EXTRAS, "test_a.py": "importorskip('yaml')"}
    text = text_for(tmp_path, files | {CI: f"jobs: {{t: {{{job}, run: pytest]}}}}"})
    assert "CI tests with the extras [], [y], [all] in turn; the job only with [y]" in text


def test_the_parentheses_of_a_subshell_are_no_commands(tmp_path):
    text = text_for(tmp_path, PACKAGE | {"test.sh": "(\ncd ci\none\n)"})
    named = [one.partition(": ")[2] for one in text.splitlines() if "test.sh" in one]
    assert named == ["cd ci && one"]


def test_python_in_a_makefile_is_no_import_of_recipes(tmp_path):
    files = {"Makefile": "define HELP\nimport re, sys\nendef\ntest:\n\tpytest"}
    text = text_for(tmp_path, PACKAGE | files | {"justfile": "import 'a.just'\ntest:\n pytest"})
    assert ("import re" in text, "a.just" in text) == (False, True)


@pytest.mark.parametrize(
    "more", [{}, {"conftest.py": ""}, {".pytest.ini": "[pytest]"}, make("pytest -Werror")]
)
def test_a_workspaces_pytest_is_named_only_if_it_differs_from_its_members(tmp_path, more):
    files = {"pyproject.toml": f"{PROJECT}[tool.uv.workspace]\nmembers = ['a']"}
    files |= {"a/pyproject.toml": "[project]\nname = 'a'", "a/test_a.py": ""}
    assert ("Not run" in text_for(tmp_path, files | make("pytest") | more)) == bool(more)


@pytest.mark.parametrize("first", ["", "unittest.main(exit=False); T.strict = True; "])
def test_a_test_file_whose_main_block_does_more_runs_as_declared(tmp_path, first):
    text = "import unittest\nclass T(unittest.TestCase):\n def test(self): pass\n"
    text += f"if __name__ == '__main__':\n {first}unittest.main()\n"
    (job,) = jobs_for(
        tmp_path, PACKAGE | {"tests.py": text, "Makefile": "test:\n\tpython tests.py\n"}
    )
    assert (b"python tests.py" in job.shell) == bool(first)


@pytest.mark.parametrize(
    ("file", "text"),
    [
        (".travis.yml", "script: [%s]"),
        (".circleci/config.yml", "jobs: {a: {steps: [checkout, {run: {command: %s}}]}}"),
        ("azure-pipelines.yml", "steps: [{script: %s}]"),
    ],
)
@pytest.mark.parametrize("command", ["pytest", "python -m doctest guide.txt"])
def test_further_tests_of_other_ci_systems_are_named(tmp_path, capsys, file, text, command):
    text_for(tmp_path, CODE | {file: text % command, "guide.txt": ""})
    assert (file in capsys.readouterr().err) == (command != "pytest")


@pytest.mark.parametrize(
    ("files", "named"),
    [
        (ci("python tools/verify.py"), "tools/verify.py"),
        (ci("own-runner --all"), "own-runner"),
        ({"Makefile": "check:\n\t./golden.sh\n"}, "golden.sh"),
        (tox("[testenv:examples]\ncommands = python -m p.demo"), "p.demo"),
        ({"dotests.sh": "ipython -m pytest"}, "dotests.sh"),
    ],
)
def test_a_task_whose_way_to_test_is_unknown_is_named(tmp_path, capsys, files, named):
    text_for(tmp_path, CODE | files)
    assert named in capsys.readouterr().err


@pytest.mark.parametrize(("module", "file"), [("q.tests.run", "run"), ("q.tests", "__main__")])
def test_a_module_that_runs_tests_is_run(tmp_path, module, file):
    files = ci(f"python -m {module} .") | {f"q/tests/{file}.py": "import q"}
    assert f" && python -m {module} ." in text_for(tmp_path, CODE | files)


def test_flit_metadata_declares_a_package(tmp_path):
    text = "[build-system]\n[tool.flit.metadata.requires-extra]\ntest = ['pytest']\n"
    (job,) = jobs_for(tmp_path, {"pyproject.toml": text, "requirements.txt": "", "test_a.py": ""})
    assert job.environment.extras == ("test",)


@pytest.mark.parametrize(
    ("files", "command"),
    [
        (ci("pytest --ignore-glob '*_b.py'"), "pytest --ignore=test_b.py"),
        (ci("pytest --ignore test_b.py", "pytest test_b.py"), "pytest"),
        ({"python2/a_test.py": "", "python3/a_test.py": ""}, "pytest --ignore=python2/a_test.py"),
    ],
)
def test_what_the_project_never_runs_with_pytest_is_ignored(tmp_path, files, command):
    assert f"command: {command}\n" in text_for(tmp_path, CODE | {"test_b.py": ""} | files)


def test_the_target_that_tox_makes_is_the_job_and_other_targets_are_named(tmp_path):
    rules = "test:\n\tcd t && python all.py\none:\n\tcd t && python test.py\n"
    files = {"tox.ini": "[testenv]\ncommands = make one", "Makefile": rules, "t/test.py": ""}
    comments, _, jobs = text_for(tmp_path, CODE | files).partition("jobs:")
    assert ("make one" in jobs, "all.py" in comments, "test.py" in comments) == (True, True, False)


@pytest.mark.parametrize(
    ("files", "command"),
    [(make("@echo 'No tests yet'"), "compileall"), ({"test.sh": "diff a b"}, "bash -e test.sh")],
)
def test_a_project_without_test_files_gets_a_real_check(tmp_path, files, command):
    text = text_for(tmp_path, {"requirements.txt": "", "main.py": ""} | files)
    assert command in text.partition("jobs:")[2]
    assert "Not run" not in text


@pytest.mark.parametrize(
    ("line", "packages", "is_named"),
    [
        ("for d in m; do (cd $$d && uv sync && uv run pytest); done", ["core"], False),
        ("uv run --all-packages pytest", [], False),
        ("uv run pytest", [], True),
    ],
)
def test_members_get_their_own_packages_if_they_test_alone(
    tmp_path, capsys, line, packages, is_named
):
    files = {"pyproject.toml": f"{PROJECT}[tool.uv.workspace]\nmembers = ['m']", "m/test_a.py": ""}
    files["m/pyproject.toml"] = "[project]\nname = 'core'\nversion = '1'"
    (job,) = jobs_for(tmp_path, files | make(line))
    assert job.environment.names("package") == packages
    assert job.environment.has("all_packages") != bool(packages)
    assert ("all members" in capsys.readouterr().err) == is_named


@pytest.mark.parametrize("end", ["result", "sys.exit(not result.wasSuccessful())"])
def test_a_runner_that_drops_its_result_is_not_the_job(tmp_path, end):
    script = f"import django, unittest\nresult = unittest.TextTestRunner().run(suite)\n{end}"
    jobs = text_for(tmp_path, CODE | {"runtests.py": script}).partition("jobs:")[2]
    assert ("runtests.py" in jobs) == ("exit" in end)


@pytest.mark.parametrize(("folders", "count"), [("tests", 2), ("tests inner", 1)])
def test_a_project_that_the_outer_runner_does_not_name_gets_a_job(tmp_path, folders, count):
    outer = {"pyproject.toml": PROJECT, "manage.py": f"test('{folders}')"}
    inner = {"inner/pyproject.toml": PROJECT, "inner/test_a.py": ""}
    assert len(jobs_for(tmp_path, outer | inner)) == count


@pytest.mark.parametrize(
    "files",
    [
        ci("pytest", "python -m mypy.stubtest p"),
        tox("commands = !pypy3: python -m mypy.stubtest p"),
    ],
)
def test_a_program_that_is_named_like_a_test_task_is_not_dropped(tmp_path, capsys, files):
    jobs_for(tmp_path, CODE | files)
    assert "stubtest" in capsys.readouterr().err


MIXIN = (
    "class TestBase:\n def test_a(self): self.fail\nclass A(TestBase, TestCase):\n def test_b(s): 1"
)


@pytest.mark.parametrize(
    ("source", "command", "is_kept"),
    [
        (MIXIN, "python -m unittest discover", True),
        (MIXIN, "python run_tests.py", True),
        (f"{MIXIN}\ndef test_c(): 1", "python -m unittest discover", False),
    ],
)
def test_the_declared_runner_replaces_a_guess_that_finds_no_more(
    tmp_path, source, command, is_kept
):
    files = {"pyproject.toml": PROJECT, "test_a.py": source, "README.md": "or pytest"}
    files |= {"test_b.py": "class TestB(Base): pass"} if "unittest" in command else {}
    files |= (
        {"run_tests.py": "import unittest\nunittest.main('test_a')"} if ".py" in command else {}
    )
    (job,) = jobs_for(tmp_path, files | ci(command))
    assert (job.shell.decode() == command, "pytest" in job.shell.decode()) == (is_kept, not is_kept)


def test_a_plain_test_script_runs_as_a_script(tmp_path):
    (job,) = jobs_for(tmp_path, {"pyproject.toml": PROJECT, "test.py": "import p\nprint(p.a)"})
    assert job.shell.decode() == "python test.py"


def test_the_tests_that_a_runner_script_leaves_out_are_named(tmp_path, capsys):
    files = {f"test_{one}.py": MIXIN for one in "abc"} | ci("python run_tests.py")
    files["run_tests.py"] = "import unittest\nunittest.main(None, ['test_a', 'test_b'])"
    (job,) = jobs_for(tmp_path, {"pyproject.toml": PROJECT, **files})
    assert (job.shell, "test_c.py" in capsys.readouterr().err) == (b"python run_tests.py", True)


@pytest.mark.parametrize(
    ("files", "part"),
    [
        (
            ci("python tests/manage.py test a") | {"tests/a/test_a.py": MIXIN},
            b"tests/manage.py test",
        ),
        ({"unit_testing.py": "class A(unittest.TestCase):\n def test(s): 1"}, b" unit_testing.py"),
        ({"test.py": "import p\nwith p.a:\n pass"}, b"python test.py"),
        (
            {"test_a.py": MIXIN, "tox.ini": "[testenv]\ncommands = !cov: python -m unittest"},
            b"-m unittest",
        ),
        ({"org/core/__init__.py": ""}, b'" org'),
        (
            {"test_a.py": "", "pyproject.toml": f"{PROJECT}[tool.setuptools]\npackages=[]"},
            b"-m pytest",
        ),
    ],
)
def test_the_job_reaches_the_code_of_unusual_layouts(tmp_path, files, part):
    (job,) = jobs_for(tmp_path, {"pyproject.toml": PROJECT} | files)
    assert part in job.shell


@pytest.mark.parametrize("section", ["extras", "options.extras_require"])
def test_an_extra_of_one_tox_factor_is_selected_and_that_of_another_named(
    tmp_path, capsys, section
):
    files = {
        "setup.py": "import setuptools\nsetuptools.setup()",
        "setup.cfg": f"[{section}]\ny = PyYAML\nz = rich\n",
        "test_a.py": "",
        "tox.ini": "[tox]\nenvlist = {py27,py36}-{full,other}\n[testenv]\ncommands = pytest\n"
        "extras =\n {py27,py36}-full: y\n other: z\n",
    }
    (job,) = jobs_for(tmp_path, files)
    assert job.environment.extras == ("y",)
    assert "the extra z" in capsys.readouterr().err


def test_an_included_makefile_declares_tests_too(tmp_path):
    files = {"Makefile": "include a.mk\n", "a.mk": "-include Makefile\ntest:\n\tpytest -W error\n"}
    (job,) = jobs_for(tmp_path, CODE | files)
    assert b"error" in job.shell


def test_djangos_runner_is_kept_if_pytest_has_no_plugin_for_it(tmp_path):
    files = {"manage.py": "", "a/tests.py": MIXIN} | ci("python manage.py test")
    files["pyproject.toml"] = f"{PROJECT}[dependency-groups]\ndev = ['pytest']"
    assert jobs_for(tmp_path, files)[0].shell == b"python manage.py test"


@pytest.mark.parametrize("setting", ["[run]\nplugins = covdefaults", "[report]\nfail_under = 90"])
def test_a_minimum_of_coverage_is_named(tmp_path, capsys, setting):
    jobs_for(tmp_path, CODE | {".coveragerc": setting} | ci("pytest"))
    assert not capsys.readouterr().err
    jobs_for(tmp_path, ci("coverage run -m pytest", "coverage report"))
    assert ".coveragerc" in capsys.readouterr().err


def test_doctests_run_if_a_package_is_named_unlike_its_module(tmp_path):
    files = {
        "pyproject.toml": PROJECT.replace("[project]", "[project]\ndependencies = ['PyYAML']"),
        "p.py": "import yaml",
    }
    (job,) = jobs_for(tmp_path, files | {"test_a.py": ""} | ci("pytest --doctest-modules"))
    assert b"--doctest-modules" in job.shell


def test_a_member_without_code_gets_no_pytest_job(tmp_path):
    files = {"a/pyproject.toml": PROJECT, "a/pytest.ini": "[pytest]"}
    assert b"pytest" not in jobs_for(tmp_path, files)[0].shell


def test_a_search_for_doctests_leaves_out_the_settings_of_sphinx(tmp_path):
    files = {"pytest.ini": "[pytest]\naddopts = --doctest-modules", "docs/conf.py": ""}
    (job,) = jobs_for(tmp_path, PACKAGE | files)
    assert "--ignore=docs/conf.py" in str(job)


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("pyproject.toml", PROJECT + "[tool.pixi.feature.test.tasks]\ntest = "),
        ("pixi.toml", "[target.unix.tasks]\ntest = "),
        ("mise.toml", "[tasks.test]\nrun = "),
        ("Pipfile", "[scripts]\ntest = "),
    ],
)
def test_the_test_task_of_another_tool_is_run(tmp_path, file, text):
    code = {"src/p/a.py": "'''\n>>> 1\n1\n'''"}
    (job,) = jobs_for(tmp_path, PACKAGE | code | {file: f"{text}'pytest --doctest-modules'"})
    assert "--doctest-modules" in str(job)


def test_a_member_has_its_extras_in_the_environment_of_its_workspace(tmp_path):
    top = "[project]\nname = 'top'\nversion = '1'\n[tool.uv.workspace]\nmembers = ['m']"
    files = {"m/pyproject.toml": EXTRAS, "m/test_a.py": "importorskip('yaml')"}
    (job,) = jobs_for(tmp_path, {"pyproject.toml": top} | files)
    assert job.environment.extras == ("y",)


def test_a_sibling_that_comes_from_the_index_is_named(tmp_path, capsys):
    files = {"a/pyproject.toml": "[project]\nname = 'a'\ndependencies = ['base.lib']"}
    jobs_for(
        tmp_path, files | {"a/test_a.py": "", "b/pyproject.toml": "[project]\nname = 'base.lib'"}
    )
    assert "base-lib" in capsys.readouterr().err


def test_a_module_that_tests_its_own_examples_is_run(tmp_path):
    (job,) = jobs_for(tmp_path, {"pyproject.toml": PROJECT, "p.py": "doctest.testmod()"})
    assert job.shell == b"python -m doctest p.py"


def test_a_declared_test_script_is_not_given_to_pytest(tmp_path):
    code = "def tester(x): 1\nclass A(unittest.TestCase):\n def test_a(s): 1\nunittest.main()"
    files = {"pyproject.toml": PROJECT, "tox.ini": "[testenv]\ncommands = python tests.py"}
    (job,) = jobs_for(tmp_path, files | {"tests.py": code})
    assert job.shell == b"python tests.py"


def test_a_makefile_that_only_tests_members_gets_no_job(tmp_path):
    files = {"Makefile": "test: venv\n\t@echo $(A)\n\tpython -m pytest m/tests\nvenv:\n"}
    jobs = jobs_for(tmp_path, files | {"m/pyproject.toml": PROJECT, "m/tests/test_a.py": ""})
    assert [one.id for one in jobs] == ["m-test"]


def test_a_computed_test_target_is_named_and_moved_settings_are_used(tmp_path, capsys):
    files = {".github/workflows/ci.yml": "jobs: {test: {steps: [{run: make test}]}}"}
    files |= {"Makefile": "$(actions):\n\tpython scripts/make $@", "config/pytest.ini": "[pytest]"}
    (job,) = jobs_for(tmp_path, PACKAGE | files)
    assert (b"-c config/pytest.ini" in job.shell, "make test" in capsys.readouterr().err) == (1, 1)


@pytest.mark.parametrize(("data", "program"), [("x = 1", b"python"), ("assert 1", b"pytest")])
def test_the_data_modules_of_declared_scripts_are_not_collected(tmp_path, data, program):
    code = "class A(unittest.TestCase):\n def test_a(s): 1\nunittest.main()"
    files = {"tests/testa.py": code, "tests/testb.py": code, "tests/bad.py": data}
    files["Makefile"] = "test:\n\tpython tests/testa.py\n\tpython tests/testb.py\n"
    (job,) = jobs_for(tmp_path, files | {"setup.py": ""})
    assert (job.shell.split()[0], b"testb" in job.shell) == (program, True)


def test_the_packages_of_tox_prevail_over_an_unused_list(tmp_path):
    files = {"tox.ini": "[testenv]\ndeps = pytest\ncommands = pytest"}
    (job,) = jobs_for(tmp_path, PACKAGE | files | {"requirements-dev.txt": "pytest\nblack==1"})
    assert [*job.requirements] == ["pytest"]


def test_members_without_an_init_file_are_imported_too(tmp_path):
    files = {"pyproject.toml": "[project]\nname = 'top'\n[tool.uv.workspace]\nmembers = ['?']"}
    for member, code in ("a", "src/lib_a/__init__.py"), ("b", "lib_b/main.py"):
        files[f"{member}/pyproject.toml"] = f"[project]\nname = 'lib-{member}'"
        files[f"{member}/{code}"] = ""
    (job,) = jobs_for(tmp_path, files)
    assert job.shell.rpartition(b'"')[2].split() == [b"lib_a", b"lib_b"]
