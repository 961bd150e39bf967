"""Poetry, PDM and other versions of uv install their own locks. They are fetched from the package index."""

from __future__ import annotations

import pytest

from tests.differential.test_installs import MEMBER, locally, on, write
from tests.exec.index_server import PASSWORD, indexes
from titan.exec.python.installers import uv_program

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]

POETRY_PROJECT = """
[tool.poetry]
package-mode = false
source = [
  {name = "main", url = "URL/main", priority = "primary"},
  {name = "accel", url = "URL/extra", priority = "explicit"},
  {name = "corp", url = "URL/private", priority = "explicit"},
]
[tool.poetry.dependencies]
python = "^3.11"
sample-lib = "^2.0"
sample-accel = {version = "1.0", source = "accel"}
sample-inner = {version = "1.0", source = "corp"}
"""


@pytest.fixture
def url(tmp_path):
    with indexes(tmp_path / "indexes") as address:
        yield address


async def test_poetry_uses_its_own_sources_and_credentials(shared, tmp_path, url):
    files = {"pyproject.toml": POETRY_PROJECT.replace("URL", url), "here": ""}
    project, name = write(tmp_path / "project", files), "POETRY_HTTP_BASIC_CORP"
    login = {f"{name}_USERNAME": "user", f"{name}_PASSWORD": PASSWORD}
    poetry = (uv_program(), "tool", "run", "poetry", "install")
    own = {"POETRY_KEYRING_ENABLED": "false", "POETRY_CACHE_DIR": str(tmp_path / "cache")}
    expected = await locally(project, poetry, **own, **login)
    await shared.client.secrets.set(f"{name}_PASSWORD", PASSWORD)
    options = ("--env", f"{name}_USERNAME=user", "--secret", f"{name}_PASSWORD")
    code, out, err = await on(shared, project, *options)
    assert (code, out, expected.count("\n")) == (0, expected, 3), err


async def test_pdm_installs_its_lock(shared, tmp_path, url):
    text = f'{MEMBER}[tool.pdm]\ndistribution = false\nsource = [{{name = "pypi", url = "{url}/main"}}]'
    project = write(tmp_path / "project", {"pyproject.toml": text, "here": ""})
    (project / "old.txt").write_text("sample-lib==1.0\n")
    pdm = (uv_program(), "tool", "run", "--from", "pdm[locked]", "pdm")
    env = {"PDM_PYTHON": str(project / ".venv/bin/python"), "PDM_CHECK_UPDATE": "false"}
    lock = (*pdm, "lock", "--override", "old.txt")
    expected = await locally(project, lock, (*pdm, "sync", "--prod"), **env)
    code, out, err = await on(shared, project, "--no-dev")
    assert (code, out, expected) == (0, expected, "sample_lib-1.0.dist-info\n"), err
    stale = text.replace('["sample-lib"]', '["sample-lib", "sample-more"]')
    write(project, {"pyproject.toml": stale})
    code, out, err = await on(shared, project, "--no-dev")
    assert (code, out) == (0, f"{expected}sample_more-1.0.dist-info\n"), err
    assert "pdm lock" in err


async def test_a_pylock_from_pdm_has_all_its_groups(shared, tmp_path, url):
    text = f'{MEMBER}[tool.pdm]\ndistribution = false\nsource = [{{name = "pypi", url = "{url}/main"}}]'
    text = text.replace("[project]", '[project]\nrequires-python = ">=3.11"')
    files = {"pyproject.toml": text, "pdm.toml": '[lock]\nformat = "pylock"', "here": ""}
    project = write(tmp_path / "project", files)
    pdm = (uv_program(), "tool", "run", "--from", "pdm[locked]", "pdm")
    env = {"PDM_PYTHON": str(project / ".venv/bin/python"), "PDM_CHECK_UPDATE": "false"}
    expected = await locally(project, (*pdm, "install"), **env)
    code, out, err = await on(shared, project)
    assert (code, out) == (0, expected), err
    write(project, {"pyproject.toml": text.replace('["sample-lib"]', '["sample-lib<2"]')})
    code, out, err = await on(shared, project, "--no-dev")
    assert (code, out) == (0, "sample_lib-1.0.dist-info\n"), err


async def test_without_a_lock_the_projects_own_tool_chooses_the_index(shared, tmp_path, url):
    source = f'[tool.pdm]\ndistribution = false\nsource = [{{name = "pypi", url = "{url}/main"}}]'
    project = write(tmp_path / "pdm", {"pyproject.toml": MEMBER + source, "here": ""})
    code, out, err = await on(shared, project, "--no-dev")
    assert (code, out) == (0, "sample_lib-2.0.dist-info\n"), err
    text = (
        '[tool.poetry]\npackage-mode = false\ndependencies = {python = "^3.11", sample-lib = "*"}'
    )
    project = write(tmp_path / "poetry", {"pyproject.toml": text, "here": ""})
    code, out, err = await on(shared, project, "--env", f"UV_DEFAULT_INDEX={url}/main")
    assert (code, out) == (0, "sample_lib-2.0.dist-info\n"), err


@pytest.mark.parametrize("name", ["", 'name = ""\n'])
async def test_pdm_installs_the_members_of_a_project_without_a_name(shared, tmp_path, name):
    root = '[build-system]\nrequires = ["pdm-backend"]\nbuild-backend = "pdm.backend"\n'
    root += f'[project]\n{name}requires-python = ">=3.11"\n[tool.pdm.dev-dependencies]\n'
    root += 'dev = ["-e core @ file:///${PROJECT_ROOT}/core"]'
    core = '[project]\nname = "core"\nversion = "1"\n[build-system]\nrequires = ["pdm-backend"]'
    core += '\nbuild-backend = "pdm.backend"'
    files = {"pyproject.toml": root, "core/pyproject.toml": core, "core/src/core/x.py": ""}
    files["core/src/core/__init__.py"] = ""
    project = write(tmp_path / "project", {**files, "here": ""})
    pdm = (uv_program(), "tool", "run", "--from", "pdm[locked]", "pdm")
    env = {"PDM_PYTHON": str(project / ".venv/bin/python"), "PDM_CHECK_UPDATE": "false"}
    await locally(project, (*pdm, "lock"), **env)
    code, out, err = await on(
        shared, project, command="python -c 'import core.x' && cat pyproject.toml"
    )
    assert (code, out.strip()) == (0, root), err


async def test_the_required_version_of_uv_installs_the_project(shared, tmp_path, url):
    text = f'{MEMBER}[tool.uv]\nrequired-version = ">=0.9,<0.10"\nindex-url = "{url}/main"'
    project = write(tmp_path / "project", {"pyproject.toml": text, "here": ""})
    expected = await locally(project, (uv_program(), "tool", "run", "uv>=0.9,<0.10", "sync"))
    code, out, err = await on(shared, project)
    assert (code, out) == (0, expected), err


async def test_a_poetry_project_may_have_spaces_in_its_name(shared, tmp_path):
    text = '[tool.poetry]\nname = "My App"\nversion = "1"\ndependencies = {python = "^3.11"}\n'
    text += 'packages = [{include = "app", from = "lib"}]\n[build-system]\n'
    text += 'requires = ["poetry-core"]\nbuild-backend = "poetry.core.masonry.api"\n'
    for number in "12":
        files = {"pyproject.toml": text, "lib/app/__init__.py": f"print({number})", "here": ""}
        command = "python -c 'import app' && cat pyproject.toml"
        code, out, err = await on(shared, write(tmp_path / "project", files), command=command)
        assert (code, out) == (0, f"{number}\n{text}"), err


async def test_a_package_that_only_setup_cfg_describes_gets_its_pins(shared, tmp_path, url):
    settings = "[metadata]\nname=demo\nversion=1\n[options]\ninstall_requires=sample-lib==1.0"
    files = {"pyproject.toml": '[build-system]\nrequires = ["setuptools"]', "setup.cfg": settings}
    project = write(tmp_path / "project", files | {"here": ""})
    code, out, err = await on(shared, project, "--env", f"UV_INDEX={url}/main")
    assert (code, "sample_lib-1.0.dist-info" in out.split()) == (0, True), err
