"""Python computes a default of a saved task that nobody has passed, however the run starts."""

from tests.cluster.cluster import titan
from tests.contract.programs import PYPROJECT, write_files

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
