"""Who can reach what in a build: namespaces, a private certificate authority, and the user of jobs."""

# ruff: noqa: F811 - imported fixtures
from __future__ import annotations

import os
import ssl
import subprocess
import tempfile
from itertools import count
from pathlib import Path

import msgspec
import pytest

from tests.differential.test_installs import MEMBER, locally, write
from tests.exec.conftest import master, start  # noqa: F401 - fixtures
from tests.exec.index_server import PASSWORD, indexes
from tests.exec.running import bundle, log_text
from tests.exec.support import order, until
from titan.exec.python.installers import uv_program
from titan.spec import namespaces
from titan.spec.environments import EnvironmentSpec

pytestmark = pytest.mark.timeout(600)

AUTO = EnvironmentSpec()
TOKEN = {"TOKEN": "${{ secrets.TOKEN }}"}
POETRY = """
[tool.poetry]
package-mode = false
source = [{name = "main", url = "URL/main", priority = "primary"}]
dependencies = {python = "^3.11", sample-lib = "1.0"}
"""


@pytest.fixture
def run(master):
    """Returns whether a job can import the module, and its log."""
    numbers = count(1)

    async def run_job(worker, module, *, files=None, namespace="a", token="", **fields):
        attempt, digest = next(numbers), bundle(master, **files) if files else ""
        fields |= {
            "shell": f"python -c 'import {module}'".encode(),
            "secrets": TOKEN if token else {},
        }
        given = {
            "env": {namespaces.VARIABLE: namespace},
            "secrets": {"TOKEN": token} if token else {},
        }
        master.say(msgspec.structs.replace(order(attempt, bundle=digest, **fields), **given))
        ended = await until(lambda: master.result(attempt), timeout_s=300)
        return ended.exit_code == 0, log_text(worker, attempt)

    return run_job


@pytest.fixture
def home(tmp_path, monkeypatch):
    """A worker without settings for installers."""
    for name in list(os.environ):
        if name.startswith(("PIP_", "UV_", "SSL_CERT_")) or name.endswith("_CA_BUNDLE"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir()
    return tmp_path / "home"


def needing(installer, *lines):
    if installer == "pip":
        return {"requirements": lines}
    return {"environment": AUTO, "files": {"requirements_txt": "\n".join(lines)}}


@pytest.mark.parametrize("installer", ["pip", "uv"])
async def test_what_one_namespaces_secret_fetched_reaches_no_other(start, run, home, installer):
    worker = await start()
    with indexes(home.parent / "indexes") as url:
        how = needing(
            installer, f"-i {url.replace('://', '://user:${TOKEN}@')}/private", "sample-inner"
        )
        is_found, log = await run(worker, "sample_inner", token=PASSWORD, **how)
        assert (is_found, PASSWORD in log) == (True, False), log
        assert not (await run(worker, "sample_inner", namespace="b", token="guess", **how))[0]
    # With the index gone, only what the worker has kept can serve a job.
    how |= {"token": PASSWORD, "env": {"PIP_RETRIES": "0"}}
    assert not (await run(worker, "sample_inner", namespace="b", **how))[0]
    assert not [one for one in home.rglob("*") if one.is_file() and b"sample" in one.read_bytes()]


@pytest.mark.parametrize("installer", ["pip", "uv"])
async def test_an_authority_in_the_system_store_is_trusted(
    start, run, home, installer, monkeypatch
):
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    script = f"{new} -subj /CN=authority -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign; "
    script += f"{new} -subj /CN=index -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key "
    script += "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    subprocess.run(["sh", "-ec", script], cwd=home, check=True, capture_output=True)  # noqa: ASYNC221
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(home / "cert.pem", home / "key.pem")
    worker = await start()
    with indexes(home.parent / "indexes", tls=tls) as url:
        how = needing(installer, f"-i {url}/main", "sample-lib") | {"env": {"PIP_RETRIES": "0"}}
        assert not (await run(worker, "sample_lib", **how))[0]
        store = ssl.get_default_verify_paths()._replace(openssl_cafile=str(home / "ca.pem"))
        monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: store)
        is_found, log = await run(worker, "sample_lib", **how)
        assert is_found, log


@pytest.mark.skipif(os.geteuid() != 0, reason="--run-as needs root")
@pytest.mark.parametrize("tool", ["poetry", "pdm"])
async def test_a_lock_tool_works_as_the_user_of_jobs(start, run, tmp_path, tool):
    umask = os.umask(0o022)  # the worker changes it
    with indexes(tmp_path / "indexes") as url, tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        files = {"pyproject_toml": POETRY.replace("URL", url)}
        if tool == "pdm":
            source = f'source = [{{name = "pypi", url = "{url}/main"}}]'
            files = {"pyproject_toml": f"{MEMBER}[tool.pdm]\ndistribution = false\n{source}"}
            project = write(tmp_path / "p", {"pyproject.toml": files["pyproject_toml"], "here": ""})
            lock = (uv_program(), "tool", "run", "--from", "pdm[locked]", "pdm", "lock")
            await locally(
                project, lock, PDM_PYTHON=str(project / ".venv/bin/python"), PDM_CHECK_UPDATE="0"
            )
            files["pdm_lock"] = (project / "pdm.lock").read_text()
        try:
            worker = await start(run_as="nobody", data_dir=Path(name, "w"))
            is_found, log = await run(worker, "sample_lib", files=files, environment=AUTO)
            await worker.stop()
        finally:
            os.umask(umask)
    assert is_found, log
