"""Steps in real jobs that fail or are killed. The programs are in `stepping.py`."""

import re
import shutil
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.cluster.cluster import titan
from tests.contract.programs import PYPROJECT, write_files
from tests.sizes import LONG

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


class Ended(NamedTuple):
    state: str
    effects: str
    output: Any
    attempts: int
    warnings: list[str]
    log: str


@pytest.fixture
def run(shared, tmp_path, monkeypatch):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    client, project, effects = shared.client, tmp_path / "project", tmp_path / "effects"
    write_files(project, PYPROJECT | {"census.py": CENSUS})
    shutil.copy(Path(__file__).with_name("stepping.py"), project)

    async def outcome(case: str, way: str = "stepping.py") -> Ended:
        effects.write_text("")
        if way == "task":
            code, out, err = await titan("deploy", "stepping.py:as_task", cwd=project)
            assert code == 0, out + err
            await client.pipelines.run(
                "as_task", parameters={"case": case, "effects": str(effects)}
            )
        else:
            options = "--detach", "--retries", "1", "--env", f"EFFECTS={effects}"
            command = ("sh", "-c", case) if way == "shell" else ("python", way, *case.split())
            code, out, err = await titan("run", *options, "--", *command, cwd=project)
            assert code == 0, out + err
        view = await shared.wait_over((await client.runs.list())[0].id, timeout_s=120)
        [job] = await client.jobs.list(view.id)
        log = await client.jobs.logs(view.id, job.id)
        output = await client.jobs.output(view.id, job.id) if view.state == "COMPLETED" else None
        warnings = re.findall(r"(?m)^titan: .* \[(\w+)\]$", log)
        done = " ".join(effects.read_text().split())
        return Ended(view.state, done, output, job.attempts, warnings, log)

    return outcome


WRITES = 12
# The effects that a kill just before each write may repeat. Two concurrent steps make writes 10 and 11.
UNSAFE = (
    "row1",
    "row2",
    "title",
    "one",
    "two",
    "",
    "decline",
    "reimburse",
    "end",
    *["left right"] * 2,
)
POINTS = range(-WRITES - 1, WRITES + 2) if LONG else (-2, 4, 7, WRITES + 1)


@pytest.mark.parametrize("point", POINTS)
async def test_a_kill_at_any_write_changes_no_result_and_repeats_only_unrecorded_work(run, point):
    ended = await run(f"workload {point}")
    assert ended.output == [3, "titleonetwoend", "ab", False, "right"], ended.log
    assert (ended.attempts, ended.warnings) == (2 if point else 1, []), ended.log
    once = Counter(set(" ".join(UNSAFE).split()))
    unsafe = UNSAFE[abs(point) - 1] if -len(UNSAFE) <= point < 0 or point == 10 else ""
    assert once <= Counter(ended.effects.split()) <= once + Counter(unsafe.split())


ERRORS = {
    "order alert": ("COMPLETED", "charge ship alert ship close"),
    "undeclared_refund": ("FAILED", "charge ship refund"),
    "nested undeclared_refund": ("FAILED", "charge ship refund"),
    "timestamp": ("FAILED", "charge"),
    "order reimburse charge": ("FAILED", "charge ship reimburse"),
    "order reimburse mistyped": ("FAILED", "charge ship reimburse"),
    "order recall ship": ("COMPLETED", "charge ship recall ship close"),
    "nested order alert": ("COMPLETED", "charge ship alert ship close"),
    "nested order reimburse charge": ("FAILED", "charge ship reimburse"),
    "interrupted_refund killed": ("FAILED", "charge ship refund"),
    "interrupted_refund failed": ("FAILED", "charge ship try try refund"),
    "unrecorded_error": ("FAILED", "charge refund"),
    "nested unrecorded_error": ("FAILED", "charge refund"),
    "wrapped_refund": ("FAILED", "charge check refund check"),
    "nested skipped_refund": ("COMPLETED", "refund mail mail"),
    "concurrent orders": ("COMPLETED", "ship decline release ship"),
    "concurrent earlier": ("COMPLETED", "ship decline release ship"),
    "concurrent shared": ("FAILED", "ship decline release"),
    "concurrent child": ("FAILED", "ship decline release"),
    "concurrent unprompted": ("FAILED", "ship release"),
    "fallback": ("COMPLETED", "card invoice mail mail"),
    "batch": ("COMPLETED", "a b B a A"),
    "timeout": ("COMPLETED", "alert answer"),
}
SCRIPTS = ERRORS if LONG else ("order alert", "undeclared_refund", "timestamp", "unrecorded_error")


@pytest.mark.parametrize(
    ("case", "way"),
    [(case, "task") for case in ERRORS] + [(case, "stepping.py") for case in SCRIPTS],
)
async def test_a_retry_gets_past_the_raised_error_unless_a_step_has_undone_others(run, case, way):
    ended = await run(case, way)
    assert (ended.state, ended.effects, ended.attempts) == (*ERRORS[case], 2), ended.log


COMMANDS = {
    "for x in a b c; do python stepping.py stage $x || exit; done": ("COMPLETED", "a A b B c C"),
    "python stepping.py stage b $(mktemp)": ("COMPLETED", "b B"),
    "python stepping.py timestamp $(mktemp)": ("FAILED", "charge"),
}


@pytest.mark.parametrize("command", COMMANDS)
async def test_each_script_of_a_command_replays_its_own_steps(run, command):
    ended = await run(command, "shell")
    assert (ended.state, ended.effects, ended.attempts) == (*COMMANDS[command], 2), ended.log


async def test_a_task_restores_declared_files_and_no_others(run):
    ended = await run("undeclared", "task")
    assert (ended.effects, ended.output) == ("write", False)
    ended = await run(f"workload {WRITES}", "task")
    assert ended.output == [3, "titleonetwoend", "ab", False, "right"], ended.log


CENSUS = """
import concurrent.futures, os, random, sys, threading

def look():
    owners = os, random, threading.Thread, concurrent.futures.ThreadPoolExecutor
    return [sys.stdin, [*sys.meta_path], *(dict(vars(owner)) for owner in owners)]

before, hooks = look(), []
sys.addaudithook(lambda event, _: event == "sys.addaudithook" and hooks.append(event))
from titan.sdk import current, step

step("write", files="folder")(os.mkdir, "folder")
assert current().number == 2
current().set_output([look() == before, hooks])
"""


async def test_a_step_and_its_replay_patch_nothing(run):
    ended = await run("", "census.py")
    assert ended.output == [True, []], ended.log
