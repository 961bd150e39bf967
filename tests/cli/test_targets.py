"""Naming runs and jobs, and reading what they have written, against the real state machine."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest
from click.shell_completion import BashComplete

from tests.sdk.fake_cluster import FakeCluster
from titan.api.operations.names import Target
from titan.cli import main as cli_main
from titan.cli.local import quiet_ports
from titan.cli.targets import read_target
from titan.errors import UserError
from titan.ids import AttemptId, JobId, RunId
from titan.sdk import TitanClient, TitanJob
from titan.spec.model import JobSpec

RUN = "r-" + "0" * 20


class Said(NamedTuple):
    """How a command ended."""

    code: int
    out: str
    err: str


@pytest.fixture
def titan(
    addresses: tuple[str, FakeCluster],
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> Callable[..., Said]:
    monkeypatch.setenv("TITAN_MASTERS", addresses[0])

    def run(*words: str) -> Said:
        return Said(cli_main.run([*words]), *capfd.readouterr())

    return run


@pytest.mark.parametrize(
    ("words", "in_run", "meant"),
    [
        (("train",), "", Target("", "train")),
        ((RUN,), "", Target(RUN, "")),
        ((RUN, "train"), "", Target(RUN, "train")),
        ((f"{RUN}/train",), "", Target(RUN, "train")),
        (("train",), RUN, Target(RUN, "train")),
        ((), RUN, Target(RUN, "")),
    ],
)
def test_a_job_is_named_in_one_grammar(words: tuple[str, ...], in_run: str, meant: Target) -> None:
    assert read_target(words, in_run=in_run, may_be_run=True) == meant


@pytest.mark.parametrize("words", [(), ("", ""), ("a", RUN), (RUN,), ("a", "b", "c")])
def test_what_does_not_name_one_job_is_refused(words: tuple[str, ...]) -> None:
    with pytest.raises(UserError, match=r"does not name one job|missing job argument"):
        read_target(words)


def test_a_misspelt_name_is_answered_with_the_one_that_was_meant(
    addresses: tuple[str, FakeCluster], titan: Callable[..., Said]
) -> None:
    with TitanClient(addresses[0]) as client:
        run = client.runs.submit("nightly", [TitanJob("transform", command="true")])
        for command in ("status", "logs", "cancel", "retry"):
            said = titan(command, "transfrom")
            assert (said.code, "did you mean transform?" in said.err) == (4, True), said
        said = titan("status", run.id[:-1] + "u")
        assert said.err.splitlines()[0] == f"error: no run {run.id[:-1]}u"
        assert f"did you mean {run.id}?" in said.err
        assert "did you mean nightly?" in titan("jobs", "nihgtly").err
        assert "it names a run" in titan("retry", "nightly").err


def test_what_has_ended_is_not_called_cancelled(
    addresses: tuple[str, FakeCluster], titan: Callable[..., Said]
) -> None:
    with TitanClient(addresses[0]) as client:
        run = client.runs.submit_job(TitanJob("a", command="true"))
        assert titan("cancel", run.id) == (0, f"cancelled {run.id}\n", "")
        assert titan("cancel", run.id).out == f"{run.id} has already finished (CANCELLED)\n"
        assert titan("cancel", run.id, "a").out == f"{run.id}/a has already finished (CANCELLED)\n"


def test_a_silent_retry_shows_the_last_words_of_the_attempt_before(
    addresses: tuple[str, FakeCluster], titan: Callable[..., Said]
) -> None:
    cluster = addresses[1]
    with TitanClient(addresses[0]) as client:
        run = client.runs.submit_job(TitanJob("a", command="false", retries=3, retry_backoff=0))
        for written in (b"one\xff\n", b"two\n", b""):
            cluster.finish(run.id, "a", exit_code=1)
            job = cluster.machine.state.job(RunId(run.id), JobId("a"))
            assert job is not None
            cluster.attempt_logs[AttemptId(job.history[-1].attempt)] = written
        said = titan("logs", "a")
        assert (said.code, said.out) == (0, "two\n")
        assert "showing attempt 2" in said.err
        assert titan("logs", run.id, "a", "--previous").out == "two\n"
        assert list(client.jobs.log_bytes("a", attempt=1)) == [b"one\xff\n"]
        assert titan("logs", f"{run.id}/a", "--attempt", "3") == (0, "", "")
        assert "it has had 3 attempts" in titan("logs", "a", "--attempt", "4").err


def test_lines_of_a_run_are_cut_at_line_feeds_alone(
    addresses: tuple[str, FakeCluster], titan: Callable[..., Said]
) -> None:
    cluster = addresses[1]
    with TitanClient(addresses[0]) as client:
        run = client.runs.submit_job(TitanJob("a", command="true"))
        cluster.finish(run.id, "a")
        cluster.logs[run.id, "a"] = "10%\r50%\r100%\nb\u2028c\x0cd\ne".encode()
        assert titan("logs", run.id).out == "a: 10%\r50%\r100%\na: b\u2028c\x0cd\na: e\n"
        texts = [line.text for line in client.runs.search_logs(run.id)]
        assert texts == ["10%\r50%\r100%", "b\u2028c\x0cd", "e"]


def test_a_script_runs_with_its_arguments(
    addresses: tuple[str, FakeCluster], titan: Callable[..., Said], tmp_path: Path
) -> None:
    script = tmp_path / "my script.py"
    script.write_text("print(1)\n")
    assert titan("deploy", "--worker-tags", "GPU", str(script), "x", "--lr", "1").code == 0
    (run,) = addresses[1].machine.state.runs.values()
    (job,) = run.jobs.values()
    spec = msgspec.msgpack.decode(job.spec, type=JobSpec)
    assert (spec.id, spec.retries, spec.args) == ("my-script", 0, (b"x", b"--lr", b"1"))
    assert "GPU" in spec.requirement


def test_the_shell_completes_jobs_and_runs_and_is_silent_without_a_cluster(
    addresses: tuple[str, FakeCluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    def completed(*words: str) -> list[str]:
        shell = BashComplete(cli_main.cli, {}, "titan", "_TITAN_COMPLETE")
        return [item.value for item in shell.get_completions(list(words[:-1]), words[-1])]

    monkeypatch.setenv("TITAN_MASTERS", addresses[0])
    with TitanClient(addresses[0]) as client:
        run = client.runs.submit(
            "n", [TitanJob("train", command="true"), TitanJob("a", command="a")]
        )
    assert completed("logs", "tr") == ["train"]
    assert completed("status", "r-") == completed("jobs", "") == [run.id]
    (port, _), *_ = quiet_ports(1)
    monkeypatch.setenv("TITAN_MASTERS", f"127.0.0.1:{port}")
    assert completed("logs", "tr") == []
