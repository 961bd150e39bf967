"""A build with cached steps gives what the same commands give in one local folder."""

import json
import os
import random
import shutil
import subprocess
import time

import pytest

from tests.cluster.cluster import titan
from titan.integrations.futures import TitanExecutor
from titan.sdk import TitanClient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

SEEDS = int(os.environ.get("TITAN_FILE_SEEDS", "0"))
MAKEFILE = """
lib/made: source
\tcp source lib/made
app: lib/made
\tcp lib/made app
"""
USE = "make -s --old-file source app; grep -r . app lib | sort"
PIPELINE = f"""
name: build
jobs:
  - id: make
    command: make -s
    cache: {{for: 1d, files: [source, Makefile]}}
    artifacts: {{out: [lib], optional: true}}  # make writes nothing if it is up to date
  - id: use
    depends_on: make
    command: {USE}
    artifacts: {{in: ["make:lib"]}}
"""
CHANGES = (
    *("echo 1 > source", "echo 2 > source", "make -s app", "rm -f lib/made", "rm -f app"),
    *("echo a > lib/own", "echo b > lib/own", "rm -f lib/own", "date +%N > notes"),
)
ONE, TWO, MAKE, CLEAN, _, ADD, EDIT, REMOVE, UNRELATED = CHANGES


def shell(command, folder):
    """Files that are written afterwards are newer."""
    printed = subprocess.check_output(["sh", "-ec", command], cwd=folder, text=True)
    now_ns, probe = time.time_ns(), folder.parent / "clock"
    while probe.touch() or probe.stat().st_mtime_ns <= now_ns:
        time.sleep(0.001)
    return printed


@pytest.fixture
def project(tmp_path):
    root = tmp_path / "project"
    (root / "lib").mkdir(parents=True)
    (root / "Makefile").write_text(MAKEFILE)
    (root / "p.yaml").write_text(PIPELINE)
    shell(ONE, root)
    return root


def hits_of(program, project, cluster):
    """Runs the pipeline after each list of changes."""
    hits = []
    with TitanClient(cluster.addresses) as client:
        for number, changes in enumerate(program):
            for change in changes:
                shell(change, project)
            copy = shutil.copytree(project, project.with_name(f"local-{number}"))
            local = shell(f"make -s; {USE}", copy)
            run = client.runs.submit_yaml(project / "p.yaml")
            assert run.wait() == "COMPLETED"
            printed = client.jobs.logs(run, "use").partition("titan:")[0]
            assert printed == local, program[: number + 1]
            hits.append(not client.jobs.get("make", run=run).attempts)
    return hits


@pytest.mark.parametrize(
    ("program", "hits"),
    [
        pytest.param([[MAKE], [TWO, MAKE, ONE]], [False, False], id="cached while up to date"),
        pytest.param([[], [TWO, MAKE, ONE, CLEAN]], [False, True], id="target of another version"),
        pytest.param(
            [[ADD], [UNRELATED, MAKE], [EDIT], [REMOVE]],
            [False, True, False, False],
            id="sources among the artifacts",
        ),
    ],
)
def test_a_cache_hit_leaves_what_the_job_would_leave(shared, project, program, hits):
    assert hits_of(program, project, shared) == hits


@pytest.mark.parametrize("seed", range(SEEDS or 1))
def test_random_changes_between_cached_builds(shared, project, seed):
    rng = random.Random(seed)
    program = [rng.choices(CHANGES, k=3) for _ in range(12 if SEEDS else 4)]
    assert hits_of([*program, [CLEAN], [UNRELATED]], project, shared)[-1]


async def test_downloaded_results_of_other_items_cause_no_cache_miss(shared, project):
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": project}
    for items, attempts in ("a, b", [1, 1]), ("a, b, c", [0, 0, 1]):
        (project / "p.yaml").write_text(f"""
name: p
jobs:
  - id: each
    foreach: [{items}]
    command: mktemp lib/XXXXXX
    cache: {{for: 1d, files: [source]}}
    artifacts: {{out: [lib]}}
""")
        assert (await titan("run", "p.yaml", "--out", "lib", **how))[0] == 0
        jobs = [await shared.client.jobs.get(f"each.{at}") for at in range(len(attempts))]
        assert [one.attempts for one in jobs] == attempts


async def test_a_download_does_not_hide_an_edit_that_was_made_during_the_run(shared, project):
    command = f"sleep 0.02; echo 2 > {project}/source; sleep 0.02; make -s app"
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": project}
    assert (await titan("run", "--out", "app", "--out", "lib", "--", command, **how))[0] == 0
    assert shell("cat app; make -s app; cat app", project).split() == ["1", "2"]
    (job,) = await shared.client.jobs.list((await shared.client.runs.list())[0].id)
    assert (await titan("artifacts", "get", f"{job.id}:lib", **how))[0] == 0
    assert shell("cat lib/made; make -s; cat lib/made", project).split() == ["1", "2"]


async def test_an_edit_beside_a_removal_is_named(shared, project):
    (project / "p.yaml").write_text("""
name: p
jobs:
  - {id: a, command: mkdir d; touch d/x d/y, artifacts: {out: [d]}}
  - {id: b, depends_on: a, command: rm d/x, artifacts: {in: ["a:d"], out: [d]}}
  - {id: c, depends_on: a, command: date > d/x, artifacts: {in: ["a:d"], out: [d]}}
  - {id: d, depends_on: [b, c], command: ls d, artifacts: {in: ["b:d", "c:d"]}}
""")
    run = await shared.client.runs.submit_yaml(project / "p.yaml")
    assert await run.wait() == "FAILED"
    assert "'d/x'" in (await shared.client.jobs.get("d", run=run)).reason


async def test_a_removal_reaches_an_input_with_a_target(shared, project):
    (project / "p.yaml").write_text("""
name: p
jobs:
  - {id: a, command: mkdir raw; seq 3 | split -l1 - raw/, artifacts: {out: [raw]}}
  - id: b
    depends_on: a
    command: rm work/aa; echo new > work/ab
    artifacts: {in: ["a:raw -> work"], out: [work]}
  - id: c
    depends_on: b
    command: cat work/* other/*
    artifacts: {in: ["a:raw -> work", "b:work", "a:raw -> other", "b:work -> other"]}
""")
    run = await shared.client.runs.submit_yaml(project / "p.yaml")
    assert await run.wait() == "COMPLETED"
    assert (await shared.client.jobs.logs("c")).split() == ["new", "3"] * 2


async def test_listed_data_outside_the_project_is_never_taken_for_unchanged(shared, project):
    (project / "data").symlink_to(data := project.with_name("data"))
    data.mkdir()
    job = "{id: a, command: cat data/a > $TITAN_OUTPUT, cache: {for: 1d, files: [data]}}"
    (project / "p.yaml").write_text(f"name: p\njobs: [{job}]")
    for value in 1, 2:
        (data / "a").write_text(str(value))
        run = await shared.client.runs.submit_yaml(project / "p.yaml")
        assert await run.wait() == "COMPLETED"
        assert await shared.client.jobs.output(run, "a") == value


async def test_a_cache_hit_says_what_the_job_did_not_keep(shared, project):
    (project / "p.yaml").write_text("name: p\njobs: [{id: a, command: seq 2 > source, cache: 1d}]")
    for attempts in 1, 0:
        await (await shared.client.runs.submit_yaml(project / "p.yaml")).wait()
        job = await shared.client.jobs.get("a")
        assert (job.attempts, "source" in job.reason) == (attempts, True)


def test_the_files_of_a_cached_call_can_be_downloaded(shared, project, monkeypatch):
    monkeypatch.chdir(project)
    stamps = []
    for to in project.with_name("first"), project.with_name("cached"):
        with TitanClient(shared.addresses) as client:
            with TitanExecutor(client=client, cache="1d") as pool:
                pool.submit(os.system, "date +%N > stamp").result()
            pool.download_files(to)
        stamps.append((to / "stamp").read_text())
    assert stamps[0] == stamps[1]


async def test_a_cached_edit_in_place_does_not_replace_a_newer_source(shared, project):
    (project / "p.yaml").write_text(PIPELINE.replace("make -s\n", "sed -i s/a/A/ lib/*\n"))
    for text in "a1", "a2":
        (project / "lib/made").write_text(text)
        await (await shared.client.runs.submit_yaml(project / "p.yaml")).wait()
        assert f"app:{text.upper()}" in await shared.client.jobs.logs("use")


def job(name, command, *, out=(), takes=(), **more):
    parents = sorted({one.partition(":")[0] for one in takes})
    artifacts = {"out": [*out], "in": [*takes]}
    return {"id": name, "command": command, "depends_on": parents, "artifacts": artifacts, **more}


def declare(project, *jobs, **more):
    text = json.dumps({"name": "p", "jobs": jobs, **more})
    (project / "p.yaml").write_text(text)
    return project / "p.yaml"


async def ended(cluster, file, name, **how):
    await (await cluster.client.runs.submit_yaml(file, **how)).wait()
    return await cluster.client.jobs.get(name)


@pytest.mark.parametrize(
    ("remove", "write", "takes", "is_refused"),
    [
        ("mv lib/a lib/c", "sed -i s/1/2/ lib/a", [], True),
        ("rm lib/a", "echo 2 > lib/a", ["remove:lib"], False),
        ("rm lib/*; echo 2 > lib/b", "rm lib/*; echo 2 > lib/a", [], False),
    ],
)
async def test_an_edit_and_a_removal_merge_only_in_a_known_order(
    shared, project, *, remove, write, takes, is_refused
):
    shell("echo 1 | tee lib/a lib/b", project)
    jobs = (
        job("remove", remove, out=["lib"]),
        job("write", write, takes=takes, out=["lib"]),
        job("last", "grep 2 lib/a", takes=["remove:lib", "write:lib"]),
    )
    last = await ended(shared, declare(project, *jobs), "last")
    assert (last.state != "COMPLETED", "removed" in last.reason) == (is_refused, is_refused)


async def test_a_setup_runs_for_each_value_of_the_parameters_that_it_names(shared, project):
    setup = "echo $TITAN_PARAM_MODE > built"
    file = declare(project, job("a", "cat built", setup=setup), parameters={"MODE": "", "n": 0})
    for number, mode in enumerate(("dev", "prod", "dev")):
        await ended(shared, file, "a", parameters={"MODE": mode, "n": number})
        log = await shared.client.jobs.logs("a")
        assert (log.split()[-1], "restored" in log) == (mode, number == 2)


async def test_no_cache_runs_a_setup_once_more(shared, project):
    each = job("a", "cat built", setup="date +%s%N > built", foreach=[1, 2])
    file, stamps = declare(project, each), []
    for no_cache in False, True, False:
        await ended(shared, file, "a", no_cache=no_cache)
        stamps += [(await shared.client.jobs.logs(one)).split()[-1] for one in ("a.0", "a.1")]
    assert [*map(stamps.index, stamps)] == [0, 0, 2, 2, 2, 2]


@pytest.mark.parametrize("is_during_run", [False, True])
async def test_a_kept_result_is_older_than_the_edits_of_a_rerun(shared, project, is_during_run):
    shell("true" if is_during_run else "echo 0 > lib/made", project)
    write = f"echo 2 > {project}/source; [ $(date -r {project}/source +%s%3N) -gt $((now + 1)) ]"
    edit = f"now=$(date +%s%3N); until {write}; do :; done; " * is_during_run  # file times lag
    declare(
        project,
        job("make", f"{edit}make -sB", out=["lib"]),
        job(
            "use", "grep -q 2 source; make -s app; cat app", takes=["make:lib"], out=["lib", "app"]
        ),
    )
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": project}
    assert (await titan("run", "p.yaml", **how))[0] == 1
    shell("true" if is_during_run else TWO, project)
    assert (await titan("rerun", "p", "--code", ".", "--follow", **how))[0] == 0
    assert (await shared.client.jobs.logs("use")).split() == ["2"]


async def test_the_artifact_of_a_killed_writer_is_not_cached(shared, project):
    writer = job("a", "echo 1 > o; (sleep 600; echo 2 >> o) &", out=["o"], cache="1d")
    for _ in range(2):
        found = await ended(shared, declare(project, writer), "a")
        assert (found.state, found.attempts, "killed" in found.reason) == ("FAILED", 1, True)


async def test_a_download_keeps_an_earlier_one_that_the_job_did_not_get(shared, project):
    (project / ".gitignore").write_text("rows")
    cache = project.with_name("cache")
    env = {"TITAN_MASTERS": shared.addresses[0], "XDG_CACHE_HOME": str(cache)}
    for row in "first", "second":
        await titan("run", "--out", "rows", "--", f"echo {row} >> rows", env=env, cwd=project)
    assert [one.read_text() for one in cache.glob("titan/replaced/*/rows")] == ["first\n"]


@pytest.mark.parametrize("is_pipeline", [False, True])
async def test_a_download_does_not_undo_a_deletion_during_the_run(shared, project, is_pipeline):
    shell("mkdir lib/deep; touch lib/own lib/deep/own lib/made", project)
    command = f"rm -r {project}/lib/*; make -sB"
    declare(project, job("a", command, out=["lib"]))
    words = ["p.yaml"] if is_pipeline else ["--", command]
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": project}
    assert (await titan("run", "--out", "lib", *words, **how))[0] == 0
    assert shell("ls lib", project) == "made\n"


async def test_a_program_that_asks_an_uploaded_repository_for_the_files_checks_them(
    shared, project
):
    (project / "Makefile").write_text("test:\n\tpython3 lint.py\n")
    (project / "lint.py").write_text(
        "import subprocess\n"
        "names = subprocess.run(['git', 'ls-files', 's*'], capture_output=True).stdout.split()\n"
        "assert all('1' in open(one).read() for one in names)\n"
    )
    shell("git init -q; git add .", project)
    assert (await titan("init", cwd=project))[0] == 0
    (project / ".titanignore").write_text("!.git")
    for change, state in (ONE, "COMPLETED"), (TWO, "FAILED"):
        shell(change, project)
        assert (await ended(shared, project / "pipeline.yaml", "test")).state == state
