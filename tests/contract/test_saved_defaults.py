"""Python computes a default of a saved task that nobody has passed, however the run starts."""

import pytest

from tests.cluster.cluster import titan
from tests.contract.programs import PYPROJECT, run_main, write_files
from titan.spec.task_signature import default_digest

TASKS = """
import os
from titan.sdk import task

@task(env={"SIDE": "worker"})
def stamp(side: str = os.environ.get("SIDE", "deploy"), seen: list[int] = [], data: str = ""):
    seen.append(1)
    return [side, len(seen)]
"""
SET = """
name: set
parameters: {side: set}
jobs:
  - {id: stamp, function: "saved.py:stamp"}
"""


async def test_only_the_parameters_that_somebody_chose_are_passed(shared, tmp_path):
    write_files(tmp_path, {**PYPROJECT, "saved.py": TASKS, "set.yaml": SET})
    client = shared.client

    async def run(name, parameters):
        started = str(await client.pipelines.run(name, parameters=parameters))
        await shared.wait_over(started, timeout_s=30)
        return await client.jobs.output(started, "stamp")

    async def call(name, parameters):
        url = f"http://{shared.masters[0].http}/api/v1/pipelines/{name}/runs?wait=30"
        async with shared.session(headers={"X-Titan-Request": "1"}) as session:
            response = await session.post(url, json={"parameters": parameters})
            return (await response.json())["result"]

    async def large_call(name, parameters):
        return await call(name, {**parameters, "data": "x" * 100_000})

    env = {"TITAN_MASTERS": shared.addresses[0]}
    for command in (("deploy", "saved.py:stamp"), ("pipelines", "save", "set.yaml")):
        code, _, said = await titan(*command, cwd=tmp_path, env=env)
        assert code == 0, said
    found = {
        start.__name__: [
            await start("stamp", {}),
            await start("stamp", {"side": "deploy"}),
            await start("set", {}),
        ]
        for start in (run, call, large_call)
    }
    assert found == {way: [["worker", 1], ["deploy", 1], ["set", 1]] for way in found}


SETTINGS = (
    "DB_PASSWORD=Tr0ub4dor-3x\nDATABASE_URL=pg://shop:Purpl3-Elk@db/shop\nREGION=eu-central\n"
)
SEALED = """
import dataclasses, pathlib
from titan.sdk import task

ENV = dict(one.split("=") for one in (pathlib.Path(__file__).parent / "FILE").read_text().split())

@dataclasses.dataclass(frozen=True)
class Login:
    word: str = ENV["DB_PASSWORD"]

@task(cache="1h")
def lookup(
    word: str | None = ENV["DB_PASSWORD"],
    url: str = ENV["DATABASE_URL"],
    login: Login = Login(),
    region: str = ENV["REGION"],
):
    return [word and word[::-1], len(url), len(login.word), region]
"""
IN_A_FILE = """
name: lookup
jobs: [{id: lookup, function: "t.py:lookup", env_file: vars.txt}]
"""
SAVE = """
from titan.sdk import TitanClient
from t import lookup
print(TitanClient().pipelines.set("lookup", lookup))
"""


@pytest.mark.parametrize("way", ["task", "file", "python"])
async def test_a_default_with_a_sealed_credential_is_not_stored(shared, tmp_path, way):
    file = "vars.txt" if way == "file" else ".env"
    files = {file: SETTINGS, "t.py": SEALED.replace("FILE", file), "main.py": SAVE}
    write_files(tmp_path, {**PYPROJECT, **files, "p.yaml": IN_A_FILE})
    env = {"TITAN_MASTERS": shared.addresses[0]}
    if way == "python":
        await run_main(shared, tmp_path, {})
    else:
        words = ("deploy", "t.py:lookup") if way == "task" else ("pipelines", "save", "p.yaml")
        code, _, said = await titan(*words, cwd=tmp_path, env=env)
        assert code == 0, said
    url = f"http://{shared.masters[0].http}/api/v1/pipelines/lookup"
    async with shared.session(headers={"X-Titan-Request": "1"}) as session:
        assert "eu-central" in await (await session.get(f"{url}/openapi.json")).text()
        for given, word in (({}, "x3-rod4bu0rT"), ({"word": None}, None), ({"word": "ab"}, "ba")):
            response = await session.post(f"{url}/runs?wait=30", json={"parameters": given})
            assert (await response.json())["result"] == [word, 28, 12, "eu-central"]
    stored = [one.read_bytes() for one in (shared.data / "master-1").rglob("*") if one.is_file()]
    assert any(b"eu-central" in one for one in stored)
    for text in ("Tr0ub4dor", "Purpl3", default_digest("Tr0ub4dor-3x")):
        assert not any(text.encode() in one for one in stored)
