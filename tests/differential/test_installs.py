"""A job has the distributions that the project's own tool installs, from indexes on loopback."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.cluster.cluster import titan
from tests.exec.index_server import PASSWORD, indexes
from tests.exec.wheels import make_wheel
from titan.exec.python.installers import uv_program
from titan.exec.python.locks import PYPI

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

LIST = 'ls "$VIRTUAL_ENV"/lib/*/site-packages | sed -n "/^sample.*info$/p"; cat here'
MEMBER = """
[project]
name = "api"
version = "1"
dependencies = ["sample-lib"]
optional-dependencies.more = ["sample-more"]
[dependency-groups]
dev = ["sample-dev"]
"""
LIB = """
project = {name = "sample-lib", version = "3"}
build-system = {requires = ["uv_build"], build-backend = "uv_build"}
"""


@pytest.fixture
def url(tmp_path):
    with indexes(tmp_path / "indexes") as address:
        yield address


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


async def locally(folder, *commands, **env):
    """What `LIST` prints after the commands, in a new virtual environment."""
    venv = str(folder / ".venv")
    env = {**os.environ, "VIRTUAL_ENV": venv, "UV_PROJECT_ENVIRONMENT": venv, **env}
    create = (uv_program(), "venv", "-q", "--clear", "--no-config", "-p", sys.executable, venv)
    for command in (create, *commands, ("sh", "-c", LIST)):
        done = await asyncio.to_thread(
            subprocess.run, command, cwd=folder, env=env, capture_output=True, text=True
        )
        assert done.returncode == 0, done
    return done.stdout


async def on(cluster, folder, *options, command=LIST):
    env = {"TITAN_MASTERS": ",".join(cluster.addresses)}
    words = ("run", "--environment", "auto", *options, "--", command)
    return await titan(*words, cwd=folder, env=env, timeout_s=200)


async def test_a_workspace_member_gets_what_uv_sync_installs_from_the_roots_lock(
    shared, tmp_path, url
):
    root = (
        f'[tool.uv]\nworkspace.members = ["api"]\nindex = [{{url = "{url}/main", default = true}}]'
    )
    files = {"pyproject.toml": root, "api/pyproject.toml": MEMBER, "api/here": "in api\n"}
    member = write(tmp_path / "project", files) / "api"
    await locally(member, (uv_program(), "lock", "-P", "sample-lib==1.0"))
    options = ("--all-extras", "--no-dev")
    expected = await locally(member, (uv_program(), "sync", "--locked", *options))
    assert expected == "sample_lib-1.0.dist-info\nsample_more-1.0.dist-info\nin api\n"
    code, out, err = await on(shared, member, *options)
    assert (code, out) == (0, expected), err


async def test_no_index_supplies_a_member_that_a_dependency_requires(shared, tmp_path, url):
    wheel = make_wheel(tmp_path / "project/api/wheels", "plugin", needs="sample-lib")
    files = {
        "pyproject.toml": '[tool.uv]\nworkspace.members = ["api", "lib"]',
        "api/pyproject.toml": '[project]\nname = "api"\nversion = "1"\ndependencies = ["plugin"]',
        "lib/pyproject.toml": '[project]\nname = "sample-lib"\nversion = "1"',
        "api/here": "",
    }
    places = ("--env", f"UV_DEFAULT_INDEX={url}/main", "--env", f"UV_FIND_LINKS={wheel.parent}")
    code, out, err = await on(shared, write(tmp_path / "project", files) / "api", *places)
    assert (bool(code), out, "sample-lib was not uploaded" in err) == (True, "", True), err


LISTS = {
    "here": "",
    "old.txt": "-c lists/inner.txt",
    "lists/inner.txt": "sample-lib<2",
    "more.txt": "sample-more",
    "lib.txt": "sample-lib",
    "pip.ini": "[install]\nconstraint = old.txt",
    "other.toml": 'resolution = "lowest"',
    "sub/pyproject.toml": 'project = {name = "sub", version = "1", dependencies = ["sample-more"]}',
}
PIP = (sys.executable, "-m", "pip", "--python", ".venv/bin/python", "install", "-r")


@pytest.mark.parametrize(
    ("tool", "pairs"),
    [
        ("sync", "UV_RESOLUTION=lowest UV_NO_DEV=1 UV_THREADPOOL_SIZE=8 PIP_VERSION=1"),
        ("sync", "UV_NO_GROUP=dev UV_CONFIG_FILE=other.toml"),
        ("sync", "UV_PROJECT=sub"),
        ("locked", "UV_NO_DEFAULT_GROUPS=true UV_CONSTRAINT=absent PIP_EDITABLE=absent"),
        ("locked", "UV_NO_DEV=0 UV_ONLY_INSTALL_PROJECT=1"),
        ("uv pip", "UV_CONSTRAINT=old.txt"),
        ("uv pip", "UV_OVERRIDE=lists/inner.txt"),
        ("uv pip", "UV_EXCLUDE=lib.txt"),
        ("pip", "PIP_CONSTRAINT=old.txt PIP_REQUIREMENT=more.txt PIP_PREFER_BINARY=1"),
        ("pip", "PIP_CONFIG_FILE=pip.ini"),
        ("--with", "PIP_CONSTRAINT=old.txt"),
        ("--with uv pip", "UV_RESOLUTION=lowest"),
    ],
)
async def test_a_variable_for_an_installer_means_what_it_does_locally(
    shared, tmp_path, url, tool, pairs
):
    is_uv = tool in ("sync", "locked")
    declared = {"pyproject.toml": MEMBER} if is_uv else {"requirements.txt": "sample-lib"}
    project = write(tmp_path / "project", LISTS | declared)
    env = {"PIP_INDEX_URL" if tool in ("pip", "--with") else "UV_DEFAULT_INDEX": f"{url}/main"}
    if tool == "locked":
        await locally(project, (uv_program(), "lock"), **env)
    env |= dict(one.split("=") for one in pairs.split())
    install = (uv_program(), "pip", "install", "-r") if tool.endswith("uv pip") else PIP
    command = (uv_program(), "sync") if is_uv else (*install, "requirements.txt")
    expected = await locally(shutil.copytree(project, tmp_path / "local"), command, **env)
    options = ["--environment=none", "--with=sample-lib"] if "--with" in tool else []
    options += [f"--env={name}={value}" for name, value in env.items()]
    code, out, err = await on(shared, project, *options, command=LIST)
    assert (code, out) == (0, expected), err


async def test_the_file_of_a_variable_is_part_of_the_environment(shared, tmp_path, url):
    project = write(tmp_path / "project", LISTS | {"requirements.txt": "sample-lib"})
    options = (f"--env=PIP_INDEX_URL={url}/main", "--env=PIP_CONSTRAINT=old.txt")
    for version in ("1.0", "2.0"):
        write(project, {"lists/inner.txt": f"sample-lib=={version}"})
        code, out, err = await on(shared, project, *options)
        assert (code, out) == (0, f"sample_lib-{version}.dist-info\n"), err
    (project / "old.txt").unlink()
    for pair in ("PIP_CONSTRAINT=old.txt", "PIP_IGNORE_REQUIRES_PYTHON=1", "UV_PYTHON=3.2"):
        code, out, err = await on(shared, project, options[0], f"--env={pair}")
        assert (bool(code), out) == (True, ""), err


async def test_a_preference_for_wheels_that_would_matter_is_refused(shared, tmp_path):
    project = write(tmp_path / "project", {"requirements.txt": "sample-lib", "here": ""})
    make_wheel(project / "wheels", "sample_lib")
    source = {"pyproject.toml": LIB, "src/sample_lib/__init__.py": ""}
    write(tmp_path / "sample_lib-3", source)
    shutil.make_archive(project / "wheels/sample_lib-3", "gztar", tmp_path, "sample_lib-3")
    options = ("--env=PIP_NO_INDEX=1", "--env=PIP_FIND_LINKS=wheels")
    code, out, err = await on(shared, project, *options, "--env=PIP_PREFER_BINARY=1")
    assert (bool(code), out, "PIP_ONLY_BINARY" in err) == (True, "", True), err
    code, out, err = await on(shared, project, *options, "--env=PIP_ONLY_BINARY=sample-lib")
    assert (code, out) == (0, "sample_lib-1.0.dist-info\n"), err
    by_pip = ("--environment=none", "--with=sample-lib", "--env=PIP_PREFER_BINARY=1")
    code, out, err = await on(shared, project, *options, *by_pip)
    assert (code, out) == (0, "sample_lib-1.0.dist-info\n"), err


async def test_a_second_index_gives_pips_result_or_a_refusal_that_names_the_setting(
    shared, tmp_path, url
):
    lines = f"-i {url}/main\n--extra-index-url {url}/extra\nsample-accel\nsample-lib\n"
    project = write(tmp_path / "project", {"requirements.txt": lines, "here": ""})
    setting = "UV_INDEX_STRATEGY=unsafe-best-match"
    code, out, err = await on(shared, project)
    assert (bool(code), out, setting in err) == (True, "", True), err
    code, out, err = await on(shared, project, "--env", setting)
    assert (code, out) == (0, "sample_accel-1.0.dist-info\nsample_lib-2.0.dist-info\n"), err


async def test_a_lock_of_pypi_is_installed_from_a_mirror(shared, tmp_path, url):
    project = write(tmp_path / "project", {"pyproject.toml": MEMBER, "here": ""})
    sync = (uv_program(), "sync", "-P", "sample-lib==1.0")
    expected = await locally(project, sync, UV_DEFAULT_INDEX=f"{url}/main")
    lock = (project / "uv.lock").read_text().replace(f'"{url}/main"', f'"{PYPI}"')
    write(project, {"uv.lock": lock.replace(f"{url}/main", f"{url}/unreachable")})
    code, out, err = await on(shared, project, "--env", f"UV_DEFAULT_INDEX={url}/main")
    assert (code, out) == (0, expected), err


async def test_a_secret_reaches_the_build_and_what_it_fetched_no_other_job(shared, tmp_path, url):
    private = url.replace("://", "://user:${INDEX_TOKEN}@") + "/private"
    project = write(tmp_path / "p", {"requirements.txt": f"-i {private}\nsample-inner", "here": ""})
    await shared.client.secrets.set("INDEX_TOKEN", PASSWORD)
    code, out, err = await on(shared, project, "--secret", "INDEX_TOKEN")
    assert (code, out, PASSWORD in err) == (0, "sample_inner-1.0.dist-info\n", False), err
    for options in ((), ("--env", "UV_OFFLINE=1")):
        code, out, err = await on(shared, project, *options)
        assert (bool(code), out) == (True, ""), err


async def test_a_pipeline_in_a_member_gets_the_versions_of_the_roots_lock(shared, tmp_path, url):
    index = f'[tool.uv]\nindex = [{{url = "{url}/main", default = true}}]\n'
    job = "{id: a, environment: auto, command: 'ls $VIRTUAL_ENV/lib/*/site-packages'}"
    files = {"pyproject.toml": f'{index}workspace.members = ["api", "web"]'}
    files |= {"web/pyproject.toml": 'project = {name = "web", version = "1"}'}
    files |= {"api/pyproject.toml": MEMBER, "api/here": ""}
    files |= {"api/p.yaml": f"defaults:\n  env: {{PIP_INDEX_URL: '{url}/main'}}\njobs: [{job}]"}
    member = write(tmp_path / "project", files) / "api"
    await locally(member, (uv_program(), "lock", "-P", "sample-lib==1.0"))
    lock = member.parent / "uv.lock"
    env = {"TITAN_MASTERS": ",".join(shared.addresses)}

    async def log():
        code, out, err = await titan("run", "p.yaml", cwd=member, env=env, timeout_s=200)
        assert code == 0, (out, err)
        run = re.search(r"\br-\w+", out + err)[0]
        return "".join((await titan("logs", run, "a", env=env))[1:])

    said = await log()
    assert re.findall(r"(sample\S+)\.dist-info", said) == ["sample_dev-1.0", "sample_lib-1.0"], said
    lock.write_text(lock.read_text().replace(".whl", ".whl.gone"))
    said = await log()
    assert "sample_lib-2.0.dist-info" in said
    assert "not used: the workspace's uv.lock" in said
    busy = lock.read_text().replace(".gone", "").replace(f"{url}/main/", f"{url}/busy/")
    lock.write_text(re.sub(r"sha256:\w+", f"sha256:{'0' * 64}", busy))  # not in uv's cache
    quick = files["api/p.yaml"].replace("env:", "retries: 0\n  env:")
    write(member, {"p.yaml": quick})
    code, out, err = await titan("run", "p.yaml", cwd=member, env=env, timeout_s=200)
    assert (bool(code), "could not be prepared" in out + err) == (True, True), (out, err)
    run = re.search(r"\br-\w+", out + err)[0]
    assert "503" in "".join((await titan("logs", run, "a", env=env))[1:])


async def test_a_requirements_file_installs_a_package_beside_its_folder(shared, tmp_path):
    files = {"lib/pyproject.toml": LIB, "lib/src/sample_lib/__init__.py": ""}
    files |= {"app/requirements.txt": "-e ../lib", "app/here": "in app\n"}
    code, out, err = await on(shared, write(tmp_path / "project", files) / "app")
    assert (code, out) == (0, "sample_lib-3.dist-info\nin app\n"), err


async def test_a_member_runs_although_the_lock_of_its_root_is_stale(shared, tmp_path, url):
    root = (
        f'[tool.uv]\nworkspace.members = ["api"]\nindex = [{{url = "{url}/main", default = true}}]'
    )
    files = {"pyproject.toml": root, "api/pyproject.toml": MEMBER, "api/here": ""}
    member = write(tmp_path / "project", files) / "api"
    await locally(member, (uv_program(), "lock", "-P", "sample-lib==1.0"))
    write(member, {"pyproject.toml": MEMBER.replace('"sample-lib"', '"sample-lib", "sample-more"')})
    code, out, err = await on(shared, member, "--env", f"PIP_INDEX_URL={url}/main")
    assert (code, out) == (0, await locally(member, (uv_program(), "sync"))), err


CALLER = """
import importlib.metadata, sys
from titan.sdk import TitanClient, task
@task(env={"UV_DEFAULT_INDEX": sys.argv[-1]}, %s)
def installed():
    return sorted(one.name for one in importlib.metadata.distributions() if "sample" in one.name)
if __name__ == "__main__":
    print(*TitanClient().submit(installed).result(200), *installed.submit().result(200))
"""


@pytest.mark.parametrize("is_default", [False, True])
async def test_a_function_gets_the_environment_of_the_member_that_its_caller_runs_in(
    shared, tmp_path, url, is_default
):
    root = 'project = {name = "top", version = "1", dependencies = ["sample-more"]}\n'
    files = {"pyproject.toml": f'{root}[tool.uv.workspace]\nmembers = ["api"]'}
    files["api/pyproject.toml"] = MEMBER + '[tool.titan]\nenvironment = "auto"' * is_default
    files["api/main.py"] = CALLER % ("" if is_default else 'environment="auto"')
    member = write(tmp_path / "project", files | {"api/here": ""}) / "api"
    await locally(member, (uv_program(), "lock"), UV_DEFAULT_INDEX=f"{url}/main")
    done = await asyncio.to_thread(
        subprocess.run,
        [sys.executable, "main.py", f"{url}/main"],
        cwd=member,
        env=os.environ | {"TITAN_MASTERS": ",".join(shared.addresses)},
        capture_output=True,
        text=True,
    )
    assert done.stdout.split() == ["sample_dev", "sample_lib"] * 2, done


async def test_a_lock_file_that_git_ignores_is_installed(shared, tmp_path, url):
    files = {"pyproject.toml": MEMBER, "here": "", ".gitignore": "*.lock"}
    project, index = write(tmp_path / "project", files), f"{url}/main"
    sync = (uv_program(), "sync", "-P", "sample-lib==1.0")
    expected = await locally(project, sync, UV_DEFAULT_INDEX=index)
    code, out, err = await on(shared, project, f"--env=UV_DEFAULT_INDEX={index}")
    assert (code, out) == (0, expected), err
    write(project, {".titanignore": "uv.lock"})
    code, out, err = await on(shared, project, f"--env=UV_DEFAULT_INDEX={index}")
    assert (code, out) == (0, expected.replace("lib-1.0", "lib-2.0")), err


async def test_a_member_gets_the_settings_of_a_workspace_without_a_lock(shared, tmp_path, url):
    root = '[tool.uv]\nworkspace.members = ["api"]\nconstraint-dependencies = ["sample-lib<2"]\n'
    root += f'index = [{{url = "{url}/main", default = true}}]'
    files = {"pyproject.toml": root, "api/pyproject.toml": MEMBER, "api/here": ""}
    member = write(tmp_path / "project", files) / "api"
    code, out, err = await on(shared, member)
    write(member.parent, {".python-version": "3.2"})
    assert (await on(shared, member))[0] != 0
    (member.parent / ".python-version").unlink()
    assert (code, out) == (0, await locally(member, (uv_program(), "sync"))), err


CALLS = """
import os
from titan.sdk import task

@task
def inner():
    from importlib.metadata import version
    return version("sample-lib")

@task
def outer():
    return inner.submit().result()

@task(requirements=["sample-lib==2.0"], env={"PIP_INDEX_URL": os.environ["PIP_INDEX_URL"]})
def own():
    return inner()

if __name__ == "__main__":
    calls = inner.submit(), outer.submit(), inner.options(detach=True).submit(), own.submit()
    print(*(one.result() for one in calls))
"""
INLINE = '# /// script\n# dependencies = ["sample-lib==1.0"]\n# ///\n'


@pytest.mark.parametrize(
    ("option", "head"),
    [("--with=sample-lib==1.0", ""), ("--environment=old.txt", ""), ("--environment=auto", INLINE)],
    ids=["with", "file", "inline"],
)
async def test_the_calls_of_a_script_get_its_packages(shared, tmp_path, url, option, head):
    files = {"bin/main.py": head + CALLS, "old.txt": "sample-lib==1.0"}
    index = [f"--env={name}={url}/main" for name in ("PIP_INDEX_URL", "UV_DEFAULT_INDEX")]
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": write(tmp_path / "project", files)}
    code, out, err = await titan("run", option, *index, "bin/main.py", **how, timeout_s=200)
    assert (code, out) == (0, "1.0 1.0 1.0 2.0\n"), err
