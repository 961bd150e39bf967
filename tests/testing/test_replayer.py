"""`replay` judges local code by the history of a real job, and has no effects."""

import asyncio

import pytest

from tests.contract.programs import write_files
from tests.contract.test_approvals import suspended_at_gate
from titan.errors import UserError
from titan.testing import ReplayFailed, replay

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

ORDER = """
import asyncio, os, subprocess, sys
from titan.sdk import current, step, task

def effect(name):
    with open(os.environ["EFFECTS"], "a") as file:
        print(name, file=file)

async def mail(name):
    effect(name)

async def mails():
    await asyncio.gather(*(step("mail", mail, name) for name in ("mail1", "mail2")))

@task
def price():
    effect("price")
    return 5

def main():
    step("charge", effect, "charge")
    current().client.store.set("attempt", str(current().number))
    asyncio.run(mails())
    if current().request_approval("ship", {"price": price.submit().result()}, suspend_after=0):
        step("ship", effect, "ship")

if __name__ == "__main__":
    main()
"""
CHILD = (
    """subprocess.run([sys.executable, "-c", "import order as o; o.step('x', o.effect, 'x')"])"""
)


@pytest.mark.parametrize(
    ("work", "breaks"),
    [
        (
            "command: python order.py",
            [('effect, "charge"', 'effect, "more"'), ("  main()", f"  {CHILD}")],
        ),
        ("function: 'order.py:main'", [('"charge", effect', '"bill", effect')]),
    ],
    ids=["script", "function"],
)
async def test_only_code_that_reaches_every_record_replays(
    shared, tmp_path, monkeypatch, work, breaks
):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    project, effects = tmp_path / "project", tmp_path / "effects"
    pipeline = f"jobs: [{{id: a, {work}}}]"
    source = ORDER.replace('os.environ["EFFECTS"]', repr(str(effects)))
    write_files(project, {"order.py": source, "order.yaml": pipeline})
    run = await shared.client.runs.submit_yaml(project / "order.yaml")
    gate = await suspended_at_gate(shared.client, run)

    async def replay_with(old, new):
        assert old in source
        (project / "order.py").write_text(source.replace(old, new))
        return await asyncio.to_thread(replay, run, "a", project=project)

    fixed = await replay_with('effect, "ship"', 'effect, "express"')
    assert fixed.steps == ["charge", "mail", "mail", "request approval"]
    assert "await approval" in fixed.stopped_at
    for old, new in breaks:
        with pytest.raises(ReplayFailed, match="'charge'"):
            await replay_with(old, new)
    assert await shared.client.store.get("attempt") == "1"

    await shared.client.gates.approve(gate)
    assert await run.wait() == "COMPLETED"
    assert sorted(effects.read_text().split()) == ["charge", "mail1", "mail2", "price", "ship"]
    with pytest.raises(UserError):
        await replay_with("", "")


# It stores the record that its argument names, as edition 1 did.
STORING = """
import sys
from titan.api.runs import AddJobs
from titan.api.steps import RecordStep
from titan.sdk import current, step
from titan.sdk.task import history
from titan.sdk.task.step_effects import Effects
from titan.spec.model import JobSpec

history.CURRENT_ENTRY = history.PLAIN_KEYS = "unchecked"
me = current()
step("first", bool)
if sys.argv[1] == "effects":
    step("write", lambda: Effects(variable="total"))
elif me.number == 1:
    agent = RecordStep(key="k", name="agent", work="titan.integrations.pydantic_ai._new_run")
    call = AddJobs(run=me.run, jobs=(JobSpec(id="a.f.0123456789ab", argv=(b"true",), edition=1),))
    me._call(me._there()._write(agent if sys.argv[1] == "agent" else call))
sys.exit(me.number == 1)
"""


@pytest.mark.parametrize("kind", ["effects", "agent", "call"])
async def test_records_that_only_edition_1_could_replay_are_not_judged(
    shared, tmp_path, monkeypatch, kind
):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    pipeline = f"jobs: [{{id: a, command: python old.py {kind}}}]"
    write_files(tmp_path, {"old.py": STORING, "old.yaml": pipeline})
    run = await shared.client.runs.submit_yaml(tmp_path / "old.yaml")
    assert await run.wait() == "FAILED"
    with pytest.raises(UserError, match="an earlier release"):
        await asyncio.to_thread(replay, run, "a", project=tmp_path)
