"""The back end for `django.tasks`."""

import asyncio
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.contract.programs import PYPROJECT, write_files
from tests.frameworks.servers import check_server
from tests.frameworks.test_servers import SERVERS
from tests.frameworks.test_web_guides import follow_web_guide

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


@pytest.fixture
def python(secure, tmp_path):
    """Run Python in a copy of the project `shop`."""
    shutil.copytree(Path(__file__).with_name("shop"), tmp_path / "project" / "shop")
    env = {
        **os.environ,
        **secure.env("ann"),
        "DJANGO_SETTINGS_MODULE": "shop.settings",
        "SHOP_DATABASE": str(tmp_path / "shop.sqlite3"),
    }

    def run(*words, code=0, **variables):
        ended = subprocess.run(
            [sys.executable, *words], cwd=tmp_path / "project", env=env | variables,
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert ended.returncode == code, ended.stdout + ended.stderr
        return ended

    return run


def test_the_task_api_works_as_django_describes_it(python):
    assert "titan:" not in python("-m", "django", "test", "shop.cases").stderr


def test_reading_a_result_imports_nothing_that_another_user_names(python, secure):
    begin = "import django, sys; django.setup(); from django.tasks import default_task_backend\n"
    enqueue = "from shop.tasks import echo; print(echo.enqueue().id)"
    result_id = python("-c", begin + enqueue).stdout.strip()
    read = f"default_task_backend.get_result({result_id!r})"
    python("-c", begin + read)
    python("-c", f"{begin}import shop.tasks; {read}", **secure.env("bob"))
    refused = python("-c", begin + read, code=1, **secure.env("bob"))
    assert "TaskResultDoesNotExist" in refused.stderr


@pytest.mark.parametrize("newest", ["own", "other user", "other database", "own, by two tasks"])
def test_a_task_that_enqueues_itself_gets_its_authors_newest_code(newest, python, secure, tmp_path):
    begin = "import django, time; django.setup(); from shop.tasks import echo, loop\n"
    is_pair = newest.endswith("two tasks")
    begin += "from shop.tasks import ping as loop\n" * is_pair
    source, gate = tmp_path / "project" / "shop" / "tasks.py", tmp_path / "gate"

    def deploy(version, **variables):
        source.write_text(re.sub(r"VERSION = \d", f"VERSION = {version}", source.read_text()))
        python("-Bc", begin + "echo.enqueue()", **variables)

    first = python("-Bc", f"{begin}print(loop.enqueue([{str(gate)!r}] * 2).id)").stdout.strip()
    deploy(2)
    if newest == "other user":
        deploy(3, **secure.env("bob"))
    elif newest == "other database":
        deploy(3, SHOP_DATABASE=str(tmp_path / "other.sqlite3"))
    gate.touch()
    follow = f"""
name = {first!r}
while name:
    while not (result := loop.get_backend().get_result(name)).is_finished:
        time.sleep(0.05)
    version, name = result.return_value
    print(version)
"""
    assert python("-Bc", begin + follow).stdout.split() == ["1", "1" if is_pair else "2", "2"]


@pytest.mark.parametrize("name", ["count", "count_on_titan"])
async def test_a_task_with_models_can_be_scheduled(name, python, secure, tmp_path):
    write_files(tmp_path / "project", PYPROJECT)
    await asyncio.to_thread(python, "-m", "django", "migrate", "--run-syncdb")
    await asyncio.to_thread(
        python, "-m", "titan", "deploy", f"shop/nightly.py:{name}", "--cron", "@yearly"
    )
    async with secure.client("ann") as client:
        (saved,) = (it.pipeline for it in await client.schedules.list() if it.name.endswith(name))
        run = await client.pipelines.run(saved, parameters={"extra": 5})
        assert await client.jobs.result(run, saved, 120) == 5


async def test_the_guide_works_as_written(shared, tmp_path):
    await follow_web_guide("recipes/django-tasks.md", shared, tmp_path)


async def test_a_view_submits_under_gevent(secure, tmp_path):
    """From Python 3.14, the running task is a part of the thread's state too."""
    await check_server([sys.executable, "-m", *SERVERS["gevent"].split()], secure, tmp_path)


def test_a_database_that_would_be_uploaded_is_refused_at_startup(python, tmp_path):
    (database := tmp_path / "project" / "db.sqlite3").touch()
    inside, begin = {"SHOP_DATABASE": str(database)}, "import django; django.setup()\n"
    assert "titan.E002" in python("-c", begin + "import shop.tasks", code=1, **inside).stderr
    for testing in (
        "import titan.testing",
        "import django.test.utils as u; u.setup_test_environment()",
    ):
        python("-c", f"{begin}{testing}; import shop.tasks", **inside)
    python("-c", begin + "import shop.tasks", TITAN_ATTEMPT="1", **inside)
    with database.with_name("shop").joinpath("models.py").open("a") as models:
        models.write("import django.tasks\n")
    assert "titan.E002" in python("-m", "django", "check", code=1, **inside).stderr
