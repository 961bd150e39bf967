"""Commands and methods act on what was named, and say what results from it."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from tests.cli.test_names import OTHER, RUN, cluster  # noqa: F401  a fixture
from tests.cli.test_targets import titan  # noqa: F401  a fixture
from tests.fsm.driver import job
from titan.api.cluster import SetRetention
from titan.api.operations.lists import in_state, matching
from titan.api.retention import SetPipelineRetention
from titan.api.runs import ListRuns, RunView, SubmitRun
from titan.api.security import UserView
from titan.api.workers import SetWorkerMode
from titan.cli.monitor.outputs import _for_json
from titan.cli.security.audit import in_plain_units
from titan.errors import NotFound, UserError
from titan.sdk import TitanClient
from titan.sdk.nouns.tokens import _beyond, _limits

# ruff: noqa: F811  the fixtures


@pytest.fixture
def client(addresses, cluster):
    with TitanClient(addresses[0]) as client:
        yield client


def test_two_names_are_a_run_and_then_its_job(cluster, client):
    build, test = OTHER, OTHER[:-1] + "a"
    cluster.propose(SubmitRun(run=build, name="build", jobs=(job("test"),)))
    cluster.propose(SubmitRun(run=test, name="test", jobs=(job("build"),)))
    cluster.pass_time()
    get = client.jobs.get
    for found in (
        get("build", "test"),
        get("build/test"),
        get("test", run="build"),
        get(job="test", run="build"),
        get("test", build),
        get(client.runs.get("build"), "test"),
    ):
        assert (found.run, found.id) == (build, "test")
    with pytest.raises(NotFound):
        get("a", "etl")
    client.jobs.cancel("build", "test")
    assert [get(one).state == "CANCELLED" for one in ("test", "build")] == [True, False]
    assert client.runs.rerun("build") == ["test"]


def test_the_nouns_refuse_what_would_mean_something_else(client):
    for call in (
        lambda: client.secrets.set("S", "a long value", pipelines=[]),
        lambda: client.runs.list(until=3600),
        lambda: client.artifacts.get("key", run="etl"),
    ):
        with pytest.raises(UserError) as refusal:
            call()
        assert refusal.type is UserError
    with pytest.warns(UserWarning, match="custom resource"):
        client.namespaces.set("research", quotas={"memory": 512})
    client.namespaces.set("research", quotas={"memory": "4GiB", "cpus": 2, "gpus": 1})


def test_artifacts_do_not_ignore_the_run(cluster, titan):
    cluster.propose(SubmitRun(run=OTHER, name="other", jobs=(job("a"),)))
    assert titan("artifacts", "publish", "key", "p.yaml").code == 0
    for verb in ("get", "list"):
        assert titan("artifacts", verb, RUN, "--run", OTHER).code == 2
    assert titan("artifacts", "get", "key", "x", "--run", "missing").code != 0
    assert not Path("x").exists()
    assert titan("artifacts", "get", "key", "x", "--run", RUN).code == 0


def test_a_schedule_shows_its_parameters_pause_and_lost_pipeline(cluster, titan):
    Path("s.yaml").write_text(
        "name: s\nproject: false\nparameters: {region: eu}\nschedule: {cron: '0 9 * * *'}\n"
        "triggers: {push: {key: ready}}\njobs: [{id: a, command: 'true'}]"
    )

    def printed(line):
        return json.loads(titan(*line.split(), "--json").out)

    assert "region=us" in titan("deploy", "s.yaml", "--param", "region=us").out
    titan("schedules", "pause", "s")
    again = printed("deploy s.yaml --param region=us")
    assert (again["is_paused"], again["parameters"]) == (True, {"region": "us"})
    assert "problem" not in printed("schedules get s")
    deleted = printed("pipelines delete s")
    assert (deleted["schedules"], deleted["triggers"]) == (["s"], ["s.push"])
    assert printed("triggers list")[0]["problem"] == printed("schedules get s")["problem"]
    assert printed("schedules list")[0]["problem"] in titan("schedules", "list").out


def test_a_deploy_says_that_it_publishes_no_port(cluster, titan):
    service = "{id: api, type: service, command: env, port: 0, publish: 8480}"
    Path("s.yaml").write_text(f"name: s\nproject: false\njobs: [{service}]")
    said = titan("deploy", "s.yaml")
    assert (said.code, "`titan services deploy s.yaml`" in said.err) == (0, True)
    plain = titan("deploy", "p.yaml")
    assert (plain.code, "services deploy" in plain.err) == (0, False)


def test_a_schedule_keeps_the_settings_that_a_change_does_not_name(titan, client):
    Path("s.yaml").write_text(
        "name: s\nproject: false\nparameters: {a: x, b: y, c: z}\njobs: [{id: a, command: 'true'}]\n"
        "schedule: {cron: '30 2 * * *', timezone: Europe/Berlin, jitter: 5s, parameters: {c: file}}"
    )
    titan("deploy", "s.yaml", "--param", "a=1")
    titan("schedules", "pause", "s")
    before = client.schedules.get("s")
    assert titan("schedules", "set", "s", "--overlap", "skip", "--param", "b=2").code == 0
    after = client.schedules.get("s")
    assert after.spec == msgspec.structs.replace(before.spec, overlap="skip")
    assert (after.is_paused, after.parameters) == (True, before.parameters | {"b": "2"})
    assert titan("schedules", "set", "s").code == 2
    assert titan("schedules", "set", "none", "--overlap", "skip").code != 0


def test_a_paused_pipeline_says_so_and_its_runs_can_be_listed(cluster, titan, client):
    titan("pipelines", "set", "held", "p.yaml")
    titan("pipelines", "set", "free", "p.yaml")
    titan("pipelines", "pause", "held", "--reason", "moving")
    assert "moving" in titan("pipelines", "get", "held").out
    rows = [line.split()[:2] for line in titan("pipelines", "list").out.splitlines()]
    assert ["held", "paused"] in rows
    assert ["free", "active"] in rows
    held, _free = (client.pipelines.run(name).id for name in ("held", "free"))
    assert [one.id for one in client.runs.list(state="paused")] == [held]
    as_over_http = client._there()._session.read(ListRuns(state="PAUSED"), list[RunView])
    assert [one.id for one in client._call(as_over_http)] == [held]
    assert titan("runs", "cancel", "--run", held).code == 0
    assert client.runs.get(held).state == "CANCELLED"
    assert titan("jobs", "cancel", "--run", RUN).code != 0
    assert titan("cancel").code == 2


def test_version_zero_does_not_mean_every_version(titan, client):
    titan("pipelines", "set", "kept", "p.yaml")
    with pytest.raises(UserError):
        client.pipelines.delete("kept", 0)
    assert client.pipelines.delete("kept") == 1


@pytest.mark.parametrize("option", ["--retries 0", "--nodes 1"])
def test_an_option_with_its_default_value_is_not_dropped_silently(cluster, titan, option):
    titan("pipelines", "set", "stored", "p.yaml")
    for pipeline, code in (("stored", 0), ("p.yaml", 2)):
        said = titan("run", pipeline, "-d", *option.split())
        assert (said.code, option.split()[0] in said.err) == (code, True)


def test_a_unit_that_people_misread_is_refused_or_named(titan, client, monkeypatch):
    with pytest.raises(UserError):
        client.runs.list(since="1M")
    refused = titan("runs", "list", "--since", "1M")
    assert (refused.code, "invalid time '1M'" in refused.err) == (2, True)
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    assert titan("cluster", "retention", "set", "--size", "4096").code == 2
    before = client.cluster.retention.get()
    assert titan("cluster", "retention", "--runs", "0").code == 2
    client.cluster.retention.set(runs=5000, jobs=500_000)
    for flag in ("--runs", "--for", "--records-for"):
        assert titan("cluster", "retention", "set", flag, "0").code == 0
    assert client.cluster.retention.set(jobs=0) == before
    assert client.cluster.retention.get().bytes_max == 0


def test_a_deleted_namespace_leaves_no_quota(cluster, titan, client):
    client.namespaces.set("gone", share=5, quotas={"cpus": 1})
    assert "gone" in cluster.machine.state.teams
    assert titan("namespaces", "delete", "gone").code == 0
    assert "gone" not in cluster.machine.state.teams


def test_whoever_starts_work_under_a_pause_is_told(cluster, titan):
    Path("t.yaml").write_text(
        "name: t\nproject: false\ntriggers: {push: {key: ready}}\njobs: [{id: a, command: 'true'}]"
    )
    assert "paused" not in titan("deploy", "t.yaml").out
    titan("triggers", "pause", "t.push")
    assert "paused" in titan("deploy", "t.yaml").out
    titan("pipelines", "pause", "t", "--reason", "moving")
    assert "moving" in titan("pipelines", "run", "t", "-d").err


def test_a_token_names_what_its_user_lacks():
    user = UserView(
        name="kim",
        role="submitter",
        groups=(),
        has_password=False,
        added_ms=0,
        namespaces=("a", "b=operator"),
    )
    asked = [("viewer", {}), ("", {"a": ""}), ("operator", {"b": ""})]
    asked += [("operator", {"a": ""}), ("admin", {}), ("", {"c": ""}), ("", {"a": "operator"})]
    assert [bool(_beyond(user, *one)) for one in asked] == [False] * 3 + [True] * 4


def test_a_field_of_gates_is_not_dropped_silently(cluster, titan):
    text = "name: g\nproject: false\njobs: [{id: a, command: 'true', approval_timeout: 2h}]"
    Path("g.yaml").write_text(text)
    said = titan("validate", "g.yaml")
    assert (said.code, "approval_timeout" in said.out + said.err) == (2, True)


def test_cancel_names_the_pipeline_that_a_jobs_name_hides(cluster, titan, monkeypatch):
    site, release = OTHER, OTHER[:-1] + "a"
    cluster.propose(SubmitRun(run=site, name="site", jobs=(job("release"),)))
    cluster.propose(SubmitRun(run=release, name="release", jobs=(job("tag"),)))
    with monkeypatch.context() as terminal:
        terminal.setattr("sys.stdin.isatty", lambda: True)
        assert titan("cancel", "release").code == 2
    done = titan("cancel", "release", "--json")
    assert (json.loads(done.out)["run"], release in done.err) == (site, True)


def test_limits_of_access_are_not_lost():
    assert _limits({"a": "viewer", "b": ""}, ()) == ({"a": "viewer", "b": ""}, ())
    for namespaces, may in (([""], ()), ("", ()), ((), [""])):
        with pytest.raises(UserError):
            _limits(namespaces, may)


def test_a_namespace_does_not_seem_to_limit_a_change_of_the_cluster(
    cluster, titan, addresses, monkeypatch
):
    before = cluster.machine.digest
    assert titan("cluster", "retention", "set", "--for", "30").code == 2
    with monkeypatch.context() as shell:
        shell.setenv("TITAN_NAMESPACE", "research")
        assert titan("cluster", "retention", "set", "--runs", "1").code == 2
        assert titan("cluster", "storage", "set", "--disk", "20GiB").code == 2
    with TitanClient(addresses[0], namespace="research") as client:
        with pytest.raises(UserError):
            client.cluster.retention.set(runs=1)
        with pytest.raises(UserError):
            client.cluster.storage.set(disk="20GiB")
    for line in ("cluster retention set --runs 1", "cluster storage set --disk 20GiB"):
        assert titan(*line.split(), "--namespace", "research").code == 2
    assert cluster.machine.digest == before
    assert "research" in titan("pools", "delete", "none", "--namespace", "research").err


@pytest.mark.parametrize(
    ("words", "code", "named"),
    [
        (("pause", "--pipeline", "a", "--pipeline", "b"), 0, "--pipeline"),
        (
            ("run", "-d", "--no-files", "--worker-tags", "A", "--worker-tags", "B", "--", "true"),
            0,
            "--worker-tags",
        ),
        (("cancel", RUN, ""), 0, "empty"),
        (("dlq", "replay", "--all", "--pipeline", ""), 2, "--pipeline"),
        (("jobs", "add", RUN, "add.yaml"), 0, "region"),
    ],
)
@pytest.mark.usefixtures("cluster")
def test_what_a_command_passes_over_is_named(titan, caplog, words, code, named):
    Path("add.yaml").write_text(
        "name: add\nproject: false\nparameters: {region: eu}\njobs: [{id: z, command: 'true'}]"
    )
    said = titan(*words)
    told = [one for one in (*said.err.splitlines(), *caplog.messages) if named in one]
    assert (said.code, len(told)) == (code, 1)


@pytest.mark.usefixtures("cluster")
def test_a_replaced_pool_names_the_settings_that_it_lost(titan):
    line, limits = (
        ("pools", "set", "p", "--max", "0"),
        ("--time-limit", "4h", "--require-isolation"),
    )
    assert " ".join(limits) in titan(*line, "--tag", "GPU", *limits).out
    assert titan(*line, "--tag", "GPU").out.splitlines()[-1].split() == ["was", *limits]


def test_the_audit_log_has_units_that_people_read():
    kept = SetPipelineRetention(name="etl", keep_ms=7 * 86_400_000, bytes_max=4 << 30)
    drain = SetWorkerMode(worker="w", mode="draining", timeout_ms=2000, reason="in 5 ms")
    shown = [
        in_plain_units(one.__struct_config__.tag, one.rules.audit.detail(one, None))
        for one in (kept, drain, SetRetention(keep_ms=86_400_000))
    ]
    assert shown == ["for 7d, size 4.0 GiB", "draining within 2s: in 5 ms", "for 1d"]


def test_a_schedules_json_has_its_parameters(cluster, titan):
    Path("r.yaml").write_text(
        "name: r\nproject: false\nparameters: {region: eu}\njobs: [{id: a, command: 'true'}]"
    )
    titan("pipelines", "save", "r.yaml")
    said = titan("schedules", "set", "r", "--every", "6h", "--param", "region=us", "--json")
    assert json.loads(said.out)["parameters"] == {"region": "us"}


def test_replacing_a_schedule_says_what_it_no_longer_has(cluster, titan):
    Path("s.yaml").write_text(
        "name: s\nproject: false\nparameters: {region: eu}\njobs: [{id: a, command: 'true'}]"
    )
    titan("pipelines", "set", "etl", "s.yaml")
    line = ("schedules", "set", "nightly", "--cron", "0 7 * * *")
    assert "--pipeline" in titan(*line).err
    more = ("--timezone", "Asia/Tokyo", "--param", "region=us", "--overlap", "skip")
    assert "was " not in titan(*line, "--pipeline", "etl", *more).out
    refused = titan(*line)
    assert refused.code != 0
    assert "--pipeline etl" in refused.err
    said = titan(*line, "--pipeline", "etl").out
    assert "was   --timezone Asia/Tokyo --overlap skip --param region=us\n" in said
    assert "was " not in titan(*line, "--pipeline", "etl").out
    titan("pipelines", "set", "nightly", "s.yaml")
    said = titan(*line).out
    assert said.startswith("nightly: pipeline nightly, ")
    assert "was   --pipeline etl\n" in said


def test_what_is_paused_does_not_promise_a_run(cluster, titan):
    Path("s.yaml").write_text(
        "name: s\nproject: false\nschedule: {cron: '0 9 * * *'}\n"
        "triggers: {push: {key: ready}}\njobs: [{id: a, command: 'true'}]"
    )
    Path("e.json").write_text("{}")
    titan("deploy", "s.yaml")
    trial = ("triggers", "test", "s.push", "--event", "e.json")
    assert "next  " in titan("schedules", "get", "s").out
    assert titan(*trial).out == "starts s\n"
    titan("schedules", "pause", "s")
    titan("triggers", "pause", "s.push")
    assert "next  " not in titan("schedules", "get", "s").out
    assert "titan triggers resume s.push" in titan(*trial).out
    printed = titan(*trial, "--json")
    assert (printed.code, json.loads(printed.out)["is_paused"]) == (0, True)


def test_setting_a_pipeline_says_whether_it_changed(cluster, titan):
    line = ("pipelines", "set", "etl", "p.yaml")
    assert titan(*line).out.startswith("etl version 1 is saved, with ")
    assert titan(*line).out.startswith("etl version 1 is unchanged, with ")


def test_a_state_can_be_given_as_a_table_shows_it():
    rows = [SimpleNamespace(state="in_use"), SimpleNamespace(state="available")]
    for word in ("in use", "in-use", "IN_USE"):
        assert matching(rows, in_state(word, ("available", "in_use"))) == rows[:1]


def test_bytes_inside_an_output_are_marked():
    found = _for_json({"output": {"a/b": [b"x", "eA=="], "c": (bytearray(b"y"),)}})
    assert found["base64_at"] == ["/a~1b/0", "/c/0"]
    assert _for_json({"output": ["eA=="]}) == {"output": ["eA=="]}


def test_a_schedule_names_the_pause_of_its_pipeline(cluster, titan):
    titan("pipelines", "set", "held", "p.yaml")
    lines = (("schedules", "set", "held", "--cron", "@daily"), ("schedules", "resume", "held"))
    assert [titan(*line).err for line in lines] == ["", ""]
    titan("pipelines", "pause", "held", "--reason", "migration")
    assert ["migration" in titan(*line).err for line in lines] == [True, True]
