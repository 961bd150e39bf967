"""`environment` and `setup` on a real worker, with real uv and without a network."""

from __future__ import annotations

import asyncio
import hashlib
import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from itertools import count
from pathlib import Path

import msgspec
import pytest

from tests.exec.engines import needs_bubblewrap
from tests.exec.running import log_text, result
from tests.exec.support import order, until
from tests.exec.wheels import make_wheel
from titan.cli.submit.init import pipeline_for
from titan.exec.python.installers import uv_program
from titan.exec.python.setups import node_install_inputs
from titan.pipeline_file.loader import load_pipeline
from titan.spec.environments import EnvironmentSpec, SetupSpec
from titan.spec.manifest import FileEntry, manifest_of
from titan.spec.model import Call
from titan.wire.log_streams import STDOUT, Splitter
from titan.wire.messages import KillAttempt

AUTO = EnvironmentSpec()
PYPROJECT = """
[project]
name = "shop"
version = "1.0"
requires-python = ">=3.11"
dependencies = ["tiny"]
optional-dependencies = {more = ["other"]}
scripts = {shop = "shop:main"}
[build-system]
requires = ["uv_build"]
build-backend = "uv_build"
[tool.uv]
no-index = true
find-links = ["wheels"]
"""
CODE = "import tiny\ndef main(): print('{}', tiny.VALUE, __file__)\n"
# Builds an editable wheel, and generates a module from another file as a compiler would.
BACKEND = """
import os, zipfile
def build_editable(folder, config_settings=None, metadata_directory=None):
    open("src/shop/built.py", "w").write(open("source.txt").read())
    with zipfile.ZipFile(f"{folder}/shop-1.0-py3-none-any.whl", "w") as wheel:
        wheel.writestr("shop.pth", os.path.abspath("src"))
        metadata = "Metadata-Version: 2.1\\nName: shop\\nVersion: 1.0\\n"
        wheel.writestr("shop-1.0.dist-info/METADATA", metadata)
        wheel.writestr("shop-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\n")
        wheel.writestr("shop-1.0.dist-info/RECORD", "shop.pth,,\\n")
    return "shop-1.0-py3-none-any.whl"
"""


class Project:
    """A folder, and jobs that run in it."""

    def __init__(self, folder, master):
        self.folder, self.master, self.worker, self.numbers = folder, master, None, count(1)

    def write(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_bytes(text.encode())

    async def lock(self):
        """In a thread: the worker shares this event loop, and would miss its heartbeats."""
        command = [uv_program(), "lock", "-q", "--python", sys.executable]
        await asyncio.to_thread(subprocess.run, command, cwd=self.folder, check=True)

    def send(self, command="", inputs=None, **fields):
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w") as tar:
            for path in sorted(self.folder.iterdir()):
                tar.add(path, arcname=path.name)
        digest = hashlib.sha256(buffer.getvalue()).hexdigest()
        self.master.blobs[digest] = buffer.getvalue()
        attempt = next(self.numbers)
        fields |= {"shell": command.encode()} if command else {}
        made = order(attempt, bundle=digest, **fields)
        self.master.say(msgspec.structs.replace(made, inputs=inputs or {}))
        return attempt

    async def run(self, command="", **fields):
        """The log of a job that must succeed."""
        attempt = self.send(command, **fields)
        ended = await result(self.master, attempt)
        assert ended.exit_code == 0, (ended, log_text(self.worker, attempt))
        return log_text(self.worker, attempt)

    async def fail(self, command="true", **fields):
        attempt = self.send(command, **fields)
        ended = await result(self.master, attempt)
        assert ended.exit_code != 0
        return msgspec.structs.replace(ended, log=log_text(self.worker, attempt).encode())

    def stored(self):
        return list((self.worker.data / "environments").iterdir())


@pytest.fixture
def files(tmp_path, tmp_path_factory, master, monkeypatch):
    for name in ("PIP_FIND_LINKS", "PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL"):
        monkeypatch.delenv(name, raising=False)
    # An extra index of this machine would add a comparison with pip to every build.
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path_factory.getbasetemp() / "uv"))
    monkeypatch.setenv("UV_OFFLINE", "1")
    monkeypatch.setenv("UV_CONCURRENT_INSTALLS", "1")  # each starts a Python to compile bytecode
    monkeypatch.setenv("UV_PYTHON_DOWNLOADS", "never")
    made = Project(tmp_path / "project", master)
    make_wheel(made.folder / "wheels", "tiny")
    make_wheel(made.folder / "wheels", "other")
    made.write({"pyproject.toml": PYPROJECT, "src/shop/__init__.py": CODE.format("one")})
    return made


@pytest.fixture
async def project(files, start):
    files.worker = await start()
    return files


async def test_dependencies_are_cached_and_each_attempt_imports_its_own_code(project):
    await project.lock()
    first = await project.run("shop; pwd", environment=AUTO)
    assert "building the environment from uv.lock" in first
    project.write({"src/shop/__init__.py": CODE.format("two"), "a.py": "import shop; shop.main()"})
    said, cwd = (await project.run("shop; pwd", environment=AUTO)).splitlines()
    assert said == f"two 42 {cwd}/src/shop/__init__.py"
    for _ in range(2):  # the second could be a fork, which has not seen the project
        assert (await project.run(file="a.py", environment=AUTO)).startswith("two 42")
    (shared,) = project.stored()
    assert not list(shared.rglob("shop*"))
    await until(lambda: len(list((project.worker.data / "layers").iterdir())) == 2)  # and a spare


async def the_job_after_one_that_installs_finds_a_layer_ready(project):
    spoils = 'touch "$(echo "$VIRTUAL_ENV"/lib/*/site-packages)/added.py"; echo "$VIRTUAL_ENV"'
    first = Path((await project.run(spoils, environment=AUTO)).splitlines()[-1])
    layers = project.worker.data / "layers"
    await until(lambda: not first.parent.exists() and any(layers.glob("*/venv/bin/python")))
    (spare,) = layers.iterdir()
    check = 'test ! -e "$VIRTUAL_ENV"/lib/*/site-packages/added.py && echo "$VIRTUAL_ENV"'
    assert await project.run(check, environment=AUTO) == f"{spare}/venv\n"


async def test_a_stale_lock_file_is_updated_or_with_uv_locked_fails_once(project):
    await project.lock()
    project.write({"pyproject.toml": PYPROJECT.replace('["tiny"]', '["tiny", "other"]')})
    locked = {"environment": AUTO, "env": {"UV_LOCKED": "1"}}
    first, second = await project.fail(**locked), await project.fail(**locked)
    assert first.cause == second.cause == "start_failed"  # which is not retried
    assert "needs to be updated" in first.detail
    assert f"with Python 3.{sys.version_info.minor} (`python` or --python" in first.detail
    assert first.log_bytes >= len(first.log) > 0
    assert (second.detail, second.log) == (first.detail, b"")
    await until(lambda: not project.stored())
    assert b"building" in (await project.fail(**locked, number=2)).log
    assert "`uv lock`" in await project.run("python -c 'import other'", environment=AUTO)
    frozen = {"environment": AUTO, "env": {"UV_FROZEN": "true"}}
    assert "`uv lock`" not in await project.run("! python -c 'import other'", **frozen)


async def test_extras_and_groups_get_environments_of_their_own_and_missing_ones_are_named(project):
    project.write({"pyproject.toml": f'{PYPROJECT}[dependency-groups]\nlint = ["other"]\n'})
    await the_job_after_one_that_installs_finds_a_layer_ready(project)
    command = "python -c 'import other'"
    assert b"ModuleNotFoundError" in (await project.fail(command, environment=AUTO)).log
    await project.run(command, environment=EnvironmentSpec(groups=("lint",)))
    project.write({".python-version": "3.99\n"})
    ended = await project.fail(environment=AUTO)
    assert ended.cause == "start_failed"
    assert "Python 3.99" in ended.detail
    for pin in "cpython-3.99.1-macos-aarch64-none", "python3.99", ">=3.99", "/no/python3.99":
        project.write({".python-version": pin})
        assert "3.99" in (await project.fail(environment=AUTO)).detail
    (project.folder / ".python-version").unlink()
    ended = await project.fail(environment=EnvironmentSpec(extras=("mor",)))
    assert "no extra 'mor'; it has more" in ended.detail
    await project.run("python -c 'import other'", environment=EnvironmentSpec(extras=("more",)))


async def test_an_edit_of_an_included_requirements_file_or_of_the_settings_of_uv_rebuilds(project):
    make_wheel(project.folder / "wheels", "other", version="2.0", code="VALUE = 2\n")
    project.write({"dev.txt": "-r more/a.txt\n", "more/a.txt": "\ufeff-e .\r\n"})
    wanted = EnvironmentSpec(source="dev.txt")
    command = "shop || :; python -c 'import other; print(other.VALUE)'"
    assert b"one 42" in (await project.fail(command, environment=wanted)).log
    project.write({"more/a.txt": "other\n"})
    assert (await project.run(command, environment=wanted)).endswith("\n2\n")
    project.write({"pyproject.toml": f'{PYPROJECT}constraint-dependencies = ["other<2"]\n'})
    assert (await project.run(command, environment=wanted)).endswith("\n42\n")


async def test_indexes_come_from_pip_conf_unless_the_project_names_one(
    files, start, tmp_path, monkeypatch
):
    for index, value in (("mirror", 1), ("own", 2)):
        wheel = make_wheel(tmp_path / index / "tiny", "tiny", code=f"VALUE = {value}\n")
        (wheel.parent / "index.html").write_text(f'<a href="{wheel.name}">{wheel.name}</a>')
    (tmp_path / "pip.conf").write_text(f"[global]\nindex_url = {(tmp_path / 'mirror').as_uri()}\n")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    (files.folder / "pyproject.toml").unlink()
    files.worker = await start()
    command = "python -c 'import tiny; print(tiny.VALUE)'"
    for option, value in (("", 1), (f"--index-url {(tmp_path / 'own').as_uri()}", 2)):
        files.write({"requirements.txt": f"{option}\ntiny\n"})
        assert (await files.run(command, environment=AUTO)).endswith(f"\n{value}\n")


async def test_an_extra_index_of_the_site_gives_no_old_version_and_no_stranger(
    files, start, tmp_path, monkeypatch
):
    copied = make_wheel(tmp_path / "main/tiny", "tiny")
    shutil.copytree(copied.parent, tmp_path / "extra/tiny")
    make_wheel(tmp_path / "extra/other", "other", code="VALUE = 'private'")
    make_wheel(tmp_path / "main/other", "other")
    for name in ("tiny", "other"):
        make_wheel(tmp_path / "main" / name, name, version="2.0", code="VALUE = 'new'")
    for folder in tmp_path.glob("[me][ax]*/*"):
        hashes = {
            one.name: hashlib.sha256(one.read_bytes()).hexdigest() for one in folder.iterdir()
        }
        links = "".join(f'<a href="{one}#sha256={hashes[one]}">{one}</a>' for one in hashes)
        (folder / "index.html").write_text(links)
    conf = (
        f"[global]\nindex-url = file://{tmp_path}/main\nextra-index-url = file://{tmp_path}/extra"
    )
    (tmp_path / "pip.conf").write_text(conf)
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    (files.folder / "pyproject.toml").unlink()
    files.worker = await start()
    files.write({"requirements.txt": "tiny"})
    log = await files.run("python -c 'import tiny; print(tiny.VALUE)'", environment=AUTO)
    assert log.endswith("\nnew\n")
    files.write({"requirements.txt": "tiny\nother"})
    command = "python -c 'import other, tiny; print(other.VALUE, tiny.VALUE)'"
    log = await files.run(command, environment=AUTO)
    assert (log.endswith("\nprivate new\n"), "other==2.0" in log) == (True, True), log
    (files.folder / "requirements.txt").unlink()
    for needs, ends in ("tiny>=2", files.run), ("other>=2", files.fail):
        backend = f'requires = ["{needs}"]\nbuild-backend = "backend"\nbackend-path = ["."]'
        text = f'[project]\nname = "shop"\nversion = "1.0"\n[build-system]\n{backend}'
        files.write({"pyproject.toml": text, "backend.py": BACKEND})
        files.write({"source.txt": "", "src/shop/__init__.py": ""})
        await ends("python -c 'import shop.built'", environment=AUTO)


async def test_a_script_gets_its_inline_dependencies_and_the_build_is_not_its_output(project):
    block = '\ufeff# /// script\r\n# dependencies = ["other"]\r\n# ///\r\n'
    project.write({"a.py": f"{block}import other; print(other.VALUE)\r\n"})
    log = await project.run(file="a.py", environment=AUTO, tells_stderr=True)
    assert "building the environment from a.py" in log
    assert [part for stream, part in Splitter().feed(log.encode()) if stream == STDOUT] in (
        [b"42\n"],
        [b"42", b"\n"],
    )
    project.write({"a.py": f"{block}print('edited')\n"})
    assert await project.run(file="a.py", environment=AUTO) == "edited\n"


async def test_what_a_backend_generates_follows_the_source(project):
    backend = 'requires = []\nbuild-backend = "backend"\nbackend-path = ["."]'
    pyproject = PYPROJECT.replace('requires = ["uv_build"]\nbuild-backend = "uv_build"', backend)
    project.write({"pyproject.toml": pyproject, "backend.py": BACKEND})
    for text in ("one", "two"):
        project.write({"source.txt": f"print({text!r})"})
        for _ in range(2):
            assert (await project.run("python -m shop.built", environment=AUTO)).endswith(
                f"{text}\n"
            )


async def test_a_file_that_auto_passes_over_is_named_on_submission_and_in_every_log(project):
    pipeline = "jobs: [{id: a, command: x, environment: auto}]"
    project.write({"pixi.lock": "", "environment.yml": "", "p.yaml": pipeline})
    text = "the environment comes from pyproject.toml; not used: pixi.lock, environment.yml"
    (note,) = load_pipeline(project.folder / "p.yaml").notes
    assert text in note
    for _ in range(2):
        assert text in await project.run("true", environment=AUTO)
    chosen = EnvironmentSpec(source="pyproject.toml")
    assert await project.run("true", environment=chosen) == ""


WHOSE = "python -c 'import shop; shop.main()'"


def publish_a_release(project):
    """The index gets `shop` 2.0, and a plugin that needs it."""
    make_wheel(project.folder / "wheels", "shop", version="2.0", code="def main(): print('index')")
    make_wheel(project.folder / "wheels", "plugin", needs="shop>=2")


async def test_an_added_package_that_needs_another_version_of_the_project_is_a_conflict(project):
    publish_a_release(project)
    ended = await project.fail(WHOSE, environment=AUTO, requirements=("plugin",))
    assert ended.cause == "start_failed"
    assert "shop" in ended.detail


@pytest.mark.parametrize(
    "edit",
    [('"1.0"', '"0.0.0"'), ("[tool.uv]", "[tool.uv]\npackage = false")],
    ids=["unknown version", "not installed"],
)
async def test_a_release_of_the_project_does_not_hide_the_uploaded_code(project, edit):
    publish_a_release(project)
    project.write({"pyproject.toml": PYPROJECT.replace(*edit)})
    assert "one 42" in await project.run(WHOSE, environment=AUTO, requirements=("plugin",))


def add_a_member(project, *, sources=""):
    """`other` becomes a member of the workspace. The index has a stranger of that name."""
    member = PYPROJECT.partition("[tool.uv]")[0].replace("shop", "other")
    member = member.replace('optional-dependencies = {more = ["other"]}', "")
    workspace = f'workspace.members = ["libs/*"]\n{sources}'
    code = {"libs/o/pyproject.toml": member, "libs/o/src/other/__init__.py": "VALUE = 'mine'"}
    project.write({"pyproject.toml": PYPROJECT + workspace, **code})


async def test_a_member_that_only_an_added_package_needs_comes_from_the_workspace(project):
    add_a_member(project, sources='sources = {other.workspace = true, far.path = "../far"}')
    make_wheel(project.folder / "wheels", "plugin", needs="other")
    command = "python -c 'import other; print(other.VALUE)'"
    log = await project.run(command, environment=AUTO, requirements=("plugin",))
    assert log.endswith("\nmine\n")


@needs_bubblewrap
async def test_a_sandboxed_job_gets_no_stranger_for_a_member(project):
    add_a_member(project, sources="sources.other.workspace = true")
    make_wheel(project.folder / "wheels", "plugin", needs="other")
    how = {"isolation": "sandbox", "env": {"PIP_FIND_LINKS": str(project.folder / "wheels")}}
    for asked in (
        {"environment": EnvironmentSpec(extras=("more",))},
        {"environment": AUTO, "requirements": ("plugin",)},
    ):
        ended = await project.fail(**asked, **how)
        assert ended.cause == "start_failed"
        assert "other" in ended.detail


async def test_only_titan_imports_what_it_borrows(project):
    project.write({"requirements.txt": ""})
    await project.fail("python -c 'import yaml'", environment=AUTO)
    assert await project.run("python -c 'import titan.spec.model'", environment=AUTO) == ""
    await project.run("python -c 'from titan.sdk import AsyncClient'", environment=AUTO)
    await project.fail("python -c 'import titan.spec.model, msgspec'", environment=AUTO)
    project.write({"flows.py": "def plain(): return 1\ndef uses(): import msgspec"})
    for isolated in (False, True):
        plain, uses = (
            Call(module="flows", name=one, isolated=isolated) for one in ("plain", "uses")
        )
        await project.run(call=plain, environment=AUTO)
        ended = await project.fail("", call=uses, environment=AUTO)
        assert b"No module named 'msgspec'" in ended.log


SETUP = SetupSpec(
    run='mkdir deps; cp lock deps/a; ln -s a deps/link; echo "$PWD" > deps/home', key=("lock",)
)


async def test_setup_runs_once_for_a_key_and_jobs_get_copies(project):
    project.write({"lock": "1\n"})
    both = [project.send("cat deps/link; echo spoiled > deps/a", setup=SETUP) for _ in range(2)]
    assert [(await result(project.master, one)).exit_code for one in both] == [0, 0]
    assert sum("running setup" in log_text(project.worker, one) for one in both) == 1
    project.write({"README": "not in the key"})
    check = 'test -L deps/link && test "$(cat deps/home)" = "$PWD" && cat deps/link'
    said, read = (await project.run(check, setup=SETUP)).splitlines()
    assert (said.split()[-4:-1], read) == (["titan", "environments", "delete"], "1")
    assert await project.run("test ! -e deps") == ""
    project.write({"lock": "2\n"})
    assert (await project.run(check, setup=SETUP)).endswith("\n2\n")


@pytest.mark.parametrize(
    ("package", "reads_sources"),
    [
        ('{"scripts": {"test": "x"}}', False),
        ('{"scripts": {"prepare": "x"}}', True),
        ('{"workspaces": ["packages/*"]}', True),
        ('{"dependencies": {"a": "file:a.tgz"}}', True),
    ],
)
def test_a_node_install_may_read_any_source(tmp_path, package, reads_sources):
    member = {"packages/a/package.json": '{"scripts": {"postinstall": "x"}}'}
    Project(tmp_path, None).write({"package.json": package, "yarn.lock": "", **member})
    assert (
        node_install_inputs(tmp_path, "yarn install", key=["yarn.lock"]) is None
    ) == reads_sources


async def test_the_node_pipeline_of_init_follows_what_the_install_reads(project):
    package = '{"scripts": {"prepare": "x"}}'
    project.write({"package.json": '{"scripts": {"test": "x"}}', "package-lock.json": "{}"})
    (project.folder / "pyproject.toml").unlink()
    project.write({"pipeline.yaml": pipeline_for(project.folder).text})
    (job,) = load_pipeline(project.folder / "pipeline.yaml").spec.jobs
    project.write({"package.json": package, "bin/npm": "#!/bin/sh\ncp source built"})  # after init
    (project.folder / "bin/npm").chmod(0o755)
    how = {"setup": job.setup, "env": {"PATH": f"{project.folder}/bin:{os.defpath}"}}
    for text in ("one", "two"):
        project.write({"source": text})
        log = await project.run("cat built", **how)
    assert log.endswith("two")


@pytest.mark.parametrize(
    "install",
    [
        "mkdir -p ~/tool; cp lock ~/tool/x",
        "mkdir new; cp lock new/x; rm -rf ~/tool; mv new ~/tool",
        "mkdir -p ~/tool; ln -s ~/tool door; cd door; cp -p $OLDPWD/lock x",
        "cmp -s lock ~/tool/x || (mkdir -p ~/tool; cat lock > ~/tool/x)",
    ],
)
async def test_a_saved_setup_counts_only_while_its_tool_is_in_place(project, tmp_path, install):
    tool = tmp_path / "home/tool/x"
    tool.parent.mkdir(parents=True)
    tool.write_text("v1")
    project.write({"install.sh": f"touch deps; echo kept > $TMPDIR/t; {install}"})
    setup = SetupSpec(run="sh install.sh", key=("lock",))

    async def is_saved(version):
        project.write({"lock": version})
        env = {"HOME": str(tmp_path / "home")}
        log = await project.run("cat $TMPDIR/t ~/tool/x", setup=setup, env=env)
        assert log.endswith(f"kept\n{version}")
        return "running setup" not in log

    assert [await is_saved(one) for one in ("v1", "v2", "v1", "v1")] == [False, False, False, True]
    tool.unlink()
    assert not await is_saved("v1")


async def test_a_setup_without_files_runs_again_unless_its_tool_is_in_use(project, tmp_path):
    count, gate = tmp_path / "count", tmp_path / "gate"
    setup = SetupSpec(run=f"echo >> {count}")
    os.mkfifo(gate)
    both = [project.send(f"{verb} {gate}", setup=setup) for verb in ("cat", "echo >")]
    assert [(await result(project.master, one)).exit_code for one in both] == [0, 0]
    assert count.stat().st_size == 1
    await project.run("true", setup=setup)
    assert count.stat().st_size == 2


@pytest.mark.parametrize(
    ("once", "cause"),
    [
        ("git init -q a; git clone -q a ~/tool; rm -rf a", "not_prepared"),
        ("mkdir ~/tool", "start_failed"),
        (": sudo ; mkdir ~/tool", "start_failed"),
        ("ln -sn /usr ~/tool", "start_failed"),
    ],
)
async def test_a_setup_that_succeeds_only_once_fails_the_next_job(project, tmp_path, once, cause):
    how = {"setup": SetupSpec(run=once), "env": {"HOME": str(tmp_path)}}
    await project.run("ls -d ~/tool", **how)
    assert (await project.fail(**how)).cause == cause


async def test_an_untraced_setup_that_loses_the_network_is_not_taken_for_done(project, tmp_path):
    setup = SetupSpec(run=f": sudo ; mkdir {tmp_path}/x || (echo connection reset; exit 1)")
    await project.run("true", setup=setup)
    assert (await project.fail(setup=setup)).cause == "not_prepared"


async def test_a_setup_that_cannot_run_while_traced_runs_for_every_attempt(project):
    trace_me = "import ctypes; assert not ctypes.CDLL(None).ptrace(0, 0, 0, 0)"
    setup = SetupSpec(run=f"mkdir deps; {sys.executable} -S -c '{trace_me}'; touch deps/done")
    for _ in range(2):
        assert "not cached" in await project.run("ls deps/done", setup=setup)


async def test_a_saved_setup_never_hides_a_file_of_the_project(project):
    project.write({"lock": "1\n", "config": "old\n"})
    edits = SetupSpec(run="echo more >> config", key=("lock",))
    assert "not cached, because it changed config" in await project.run("true", setup=edits)
    project.write({"config": "new\n"})
    assert (await project.run("cat config", setup=edits)).endswith("new\nmore\n")
    default = SetupSpec(run="test -e mine || echo default > mine", key=("lock",))
    await project.run("true", setup=default)
    project.write({"mine": "own\n"})
    assert (await project.run("cat mine", setup=default)).endswith("own\n")


async def test_a_setup_without_a_key_follows_the_artifacts_that_its_job_takes(project):
    files = []
    for name in ("a.in", "b.in"):
        digest = hashlib.sha256(name.encode()).hexdigest()
        project.master.blobs[digest] = name.encode()
        files.append(FileEntry(path=name, digest=digest, size=len(name), mode=0o644))
    how = {"setup": SetupSpec(run="cat *.in > all"), "inputs": {"up": manifest_of(files)}}
    for name in ("a.in", "b.in"):
        assert (await project.run("cat all", artifacts_in=(f"up:{name}",), **how)).endswith(name)


async def test_a_setup_that_fails_or_is_killed_saves_nothing(project):
    ended = await project.fail(setup=SetupSpec(run="touch half\necho 'error: no luck'; exit 3"))
    assert (ended.cause, ended.detail) == ("start_failed", "its setup failed: no luck")
    assert "matches no file" in (await project.fail(setup=SETUP)).detail
    attempt = project.send("true", setup=SetupSpec(run="touch half; sleep 100"))
    waiting = {attempt: "running its setup: touch half; sleep 100"}
    await until(lambda: project.master.beats[-1].building == waiting)
    project.master.say(KillAttempt(attempt=attempt, epoch=1, reason="cancelled"))
    await until(lambda: not project.master.beats[-1].building)
    assert not project.stored()


@needs_bubblewrap
async def test_a_sandboxed_job_runs_no_code_of_its_project_on_the_worker(project, tmp_path):
    marker = tmp_path / "ran"
    backend = 'requires = []\nbuild-backend = "backend"\nbackend-path = ["."]'
    pyproject = PYPROJECT.replace('requires = ["uv_build"]\nbuild-backend = "uv_build"', backend)
    project.write({"pyproject.toml": pyproject, "backend.py": f"open({str(marker)!r}, 'w')"})
    how = {"isolation": "sandbox", "env": {"PIP_FIND_LINKS": str(project.folder / "wheels")}}
    project.write({"pdm.lock": ""})
    setup = SetupSpec(run=f"touch {marker} 2>/dev/null || true; pwd > made")
    command = "cat made; python -c 'import shop; shop.main()'"
    for _ in range(2):
        log = await project.run(command, environment=AUTO, setup=setup, **how)
        assert log.endswith("/job/cwd\none 42 /job/cwd/src/shop/__init__.py\n")
        assert "not used: pdm.lock" in log
    project.write({"r.txt": "-e .\n"})
    ended = await project.fail(environment=EnvironmentSpec(source="r.txt"), **how)
    assert "only install wheels" in ended.detail
    assert not marker.exists()


@pytest.mark.skipif(
    os.geteuid() != 0
    or not Path("/usr/bin/python3").exists()
    or not all(one.stat().st_mode & 1 for one in Path(uv_program()).parents),
    reason="needs root, and a uv and a Python that other users can run",
)
async def test_with_run_as_the_build_belongs_to_the_worker_afterwards(files, start):
    umask = os.umask(0o022)  # the worker changes it
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        Path(name).chmod(0o755)
        try:
            files.worker = await start(run_as="nobody", data_dir=Path(name, "w"))
            files.write({"lock": "1\n"})
            how = {"python": "/usr/bin/python3", "environment": AUTO, "setup": SETUP}
            command = 'shop && touch deps/b && test ! -w "${TITAN_BASE_PYTHON%/*}"'
            for _ in range(2):
                assert "one 42" in await files.run(command, **how)
            await files.worker.stop()
        finally:
            os.umask(umask)


@needs_bubblewrap
async def test_a_sandboxed_job_notices_a_stale_lock_file_without_the_backend(project, tmp_path):
    marker = tmp_path / "ran"
    await project.lock()
    how = {"isolation": "sandbox", "env": {"PIP_FIND_LINKS": str(project.folder / "wheels")}}
    await project.run("python -c 'import shop'", environment=AUTO, **how)
    backend = 'requires = []\nbuild-backend = "setup"\nbackend-path = ["."]'
    pyproject = PYPROJECT.replace('requires = ["uv_build"]\nbuild-backend = "uv_build"', backend)
    pyproject = pyproject.replace('version = "1.0"', 'dynamic = ["version"]')
    pyproject = pyproject.replace('["tiny"]', '["tiny", "other"]')
    project.write({"pyproject.toml": pyproject, "setup.py": f"open({str(marker)!r}, 'w')"})
    ended = await project.fail(environment=AUTO, **how)
    assert not marker.exists()
    assert "run `uv lock`" in ended.detail


DYNAMIC = """
[project]
name = "shop"
version = "1.0"
dynamic = ["dependencies"]
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
[tool.uv]
no-index = true
find-links = ["wheels"]
"""
DYNAMIC_BACKEND = (
    BACKEND.replace(
        '1.0\\n"\n', '1.0\\n" + "Requires-Dist: " + open("source.txt").read() + "\\n"\n', 1
    )
    + "build_wheel = build_editable\n"
)


@pytest.mark.parametrize("is_installed", [True, False])
async def test_dynamic_dependencies_are_followed_whatever_file_they_come_from(
    project, is_installed
):
    settings = DYNAMIC + ("" if is_installed else "package = false")
    project.write({"pyproject.toml": settings, "backend.py": DYNAMIC_BACKEND})
    show = 'cd "$VIRTUAL_ENV"/lib/*/site-packages; echo has $(ls tiny.py other.py 2>/dev/null)'
    for name in ("tiny", "other"):
        project.write({"source.txt": name})
        assert f"has {name}.py\n" in await project.run(show, environment=AUTO)
    if is_installed:
        project.write({"src/shop/__init__.py": "print('edited')"})
        said = await project.run(
            f"python -c 'import shop'; cat src/shop/built.py; echo; {show}", environment=AUTO
        )
        assert said == "edited\nother\nhas other.py\n"
