"""What commands print, and how parameters are read."""

from __future__ import annotations

import io
import json
import time
from pathlib import Path

import pytest
from rich.console import Console

from titan.api.coordination import KvView
from titan.api.jobs import JobView
from titan.api.printed import as_printed
from titan.api.runs import RunView
from titan.cli import main as cli_main
from titan.cli import output
from titan.cli.data.store import text_if_text
from titan.cli.display.progress import LineProgress, LiveProgress, progress
from titan.cli.submit.run import read_parameters
from titan.cli.table import lay_out
from titan.cli.text import Styled, log_line
from titan.errors import UserError
from titan.ids import AttemptId, JobId, RunId, WorkerId

RUN = RunId("r-00000000000000000000")


def run_view(**jobs: int) -> RunView:
    return RunView(
        id=RUN, name="demo", state="RUNNING", over=False, created_ms=1, ended_ms=0, jobs=jobs
    )


def job_view(name: str, state: str, *, attempts: int = 1, reason: str = "") -> JobView:
    return JobView(
        run=RUN,
        id=JobId(name),
        state=state,
        reason=reason,
        worker=WorkerId("w-1"),
        attempts=attempts,
        retries_used=0,
        exit_code=None,
        parents=(),
        started_ms=1,
        ended_ms=0,
        live=AttemptId(0),
    )


def test_a_table_is_not_cut_off_in_a_pipe(capsys: pytest.CaptureFixture[str]) -> None:
    output.print_table(("id", "#n"), [("x" * 100, "7")], empty="none")
    assert "x" * 100 in capsys.readouterr().out


def test_no_rows_are_said_on_stderr(capsys: pytest.CaptureFixture[str]) -> None:
    output.print_table(("id",), [], empty="none yet")
    assert capsys.readouterr() == ("", "none yet\n")


def test_users_text_is_neither_markup_nor_control_characters(
    capsys: pytest.CaptureFixture[str],
) -> None:
    wipe = "pages/[id]/page.tsx \\[prod] \x1b[2J\x1b[H\x07\x9b2J\u202e"
    output.print_table(("name", "state"), [(wipe, output.styled(wipe))], empty="")
    output.say(wipe, Styled(wipe, "bold"))
    output.say(wipe, err=True)
    cli_main.say_error(wipe, hint=wipe)
    with progress() as shown:
        shown.say(wipe)
        shown.update(run_view(DEAD=1), [job_view("a", "DEAD", reason=wipe)])
    out, err = capsys.readouterr()
    seen = r"pages/[id]/page.tsx \[prod] \x1b[2J\x1b[H\x07\x9b2J\u202e"
    assert out.count(seen) == 6
    assert err.count(seen) == 3
    assert set("\x1b\x07\x9b\u202e").isdisjoint(out + err)


def test_json_holds_the_same_text_without_control_characters(
    capsys: pytest.CaptureFixture[str],
) -> None:
    output.print_json({"key": "a\x9b2J\u202eb\n"})
    printed = capsys.readouterr().out
    assert json.loads(printed) == {"key": "a\x9b2J\u202eb\n"}
    assert printed.isascii()


def test_colours_follow_the_environment(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def printed() -> str:
        cli_main.say_error("x")
        output.print_table(("state",), [(output.styled("FAILED"),)], empty="")
        return "".join(capsys.readouterr())

    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("FORCE_COLOR", "1")
    assert printed().count("\x1b[1;31m") == 2
    assert isinstance(progress(), LineProgress)  # a log is no screen, whatever its colours
    monkeypatch.setenv("NO_COLOR", "1")
    assert "\x1b" not in printed()


def test_a_narrow_terminal_shows_ids_whole_and_the_rest_below() -> None:
    row = (RUN, "nightly", "COMPLETED", "3m", "12s", "12 COMPLETED, 1 FAILED")
    names = ("run", "name", "state", "age", "took", "jobs")
    lines = lay_out(names, [row], width=60, colours=False).splitlines()
    assert lines == [
        "RUN                     NAME     STATE      AGE  TOOK",
        f"{RUN}  nightly  COMPLETED  3m   12s",
        "    jobs: 12 COMPLETED, 1 FAILED",
    ]
    assert len(lay_out(names, [row], width=None, colours=False).splitlines()) == 2


def test_long_texts_are_folded_between_words_in_their_column() -> None:
    row = ("a", "7", "it took 12 s and could not be 世界\nprepared")
    lines = lay_out(("job", "#n", "reason"), [row], width=36, colours=False).splitlines()
    assert lines == [
        "JOB  N  REASON",
        "a    7  it took 12 s and could not",
        "        be 世界",
        "        prepared",
    ]


def test_of_a_progress_bar_the_last_picture_counts() -> None:
    assert log_line("10%\r50%\r\x1b[32m100%\x1b[0m\r") == "100%"
    assert log_line("a\u2028b\x0cc") == r"a\u2028b\x0cc"


@pytest.mark.parametrize(
    ("span_ms", "text"),
    [
        (420, "0.42s"),
        (12_000, "12s"),
        (185_000, "3m05s"),
        (172_791_000, "47h59m"),
        (200_000_000, "2d07h"),
    ],
)
def test_durations_read_well(span_ms: int, text: str) -> None:
    assert output.took(1000, 1000 + span_ms) == text


def test_what_has_not_begun_took_nothing() -> None:
    assert output.took(0, 0) == "-"
    assert output.ago(time.time_ns() // 1_000_000 - 3 * 3_600_000) == "3h"


def test_without_a_terminal_each_change_is_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    shown = progress(names={"w-1": "box"})
    assert isinstance(shown, LineProgress)
    with shown:
        shown.update(run_view(PENDING=2), [job_view("a", "PENDING"), job_view("b", "PENDING")])
        shown.update(run_view(RUNNING=1, PENDING=1), [job_view("a", "RUNNING")])
        shown.update(run_view(RUNNING=1, PENDING=1), [job_view("a", "RUNNING")])
        shown.update(run_view(DEAD=1, PENDING=1), [job_view("a", "DEAD", reason="exit code 3")])
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == 2
    assert "a RUNNING on box  (0 of 2)" in lines[0]
    assert "a DEAD on box: exit code 3  (1 of 2)" in lines[1]


def test_lines_show_each_step_of_a_build_once(capsys: pytest.CaptureFixture[str]) -> None:
    shown = LineProgress(names={})
    for reason in ("", "building", "building", "installing"):
        shown.update(run_view(RUNNING=1), [job_view("a", "RUNNING", reason=reason)])
    lines = capsys.readouterr().out.splitlines()
    assert [line.partition(": ")[2].partition(" ")[0] for line in lines] == [
        "",
        "building",
        "installing",
    ]


def test_on_a_terminal_the_picture_shows_what_runs() -> None:
    sink = io.StringIO()
    shown = LiveProgress(Console(file=sink, width=120, force_terminal=True), names={})
    with shown:
        shown.update(run_view(RUNNING=1, COMPLETED=1), [job_view("a", "RUNNING", attempts=2)])
    text = sink.getvalue()
    assert "1 of 2" in text
    assert "attempt 2" in text


def test_a_question_erases_the_picture_and_is_not_erased_by_it() -> None:
    sink, erase_previous_line = io.StringIO(), "\x1b[1A\x1b[2K"
    with LiveProgress(Console(file=sink, width=120, force_terminal=True), names={}) as shown:
        shown.update(run_view(RUNNING=1), [job_view("a", "RUNNING")])
        with shown.held():
            assert sink.getvalue().endswith(erase_previous_line * 3)
            asked = sink.tell()
        shown.say("next")
    assert erase_previous_line not in sink.getvalue()[asked:].partition("next")[0]


def test_parameters_take_the_type_of_their_default(tmp_path: Path) -> None:
    path = tmp_path / "p.yaml"
    path.write_text(
        "parameters: {n: 1, x: 1.5, on: true, name: a}\nproject: false\njobs: [{id: a, command: 'true'}]\n"
    )
    given = read_parameters(path, ("n=2", "x=3", "on=false", "name=b=c"))
    assert given == {"n": 2, "x": 3.0, "on": False, "name": "b=c"}
    for wrong in ("n=two", "absent=1", "n"):
        with pytest.raises(UserError):
            read_parameters(path, (wrong,))


def test_bytes_travel_in_json_as_base64() -> None:
    raw = KvView(key="k", value=b"\xff", members=None, version=3, expires_ms=0)
    assert as_printed(raw)["value"] == "/w=="
    assert as_printed(raw)["encoding"] == "base64"
    members = KvView(key="k", value=None, members=["a,b"], version=3, expires_ms=0)
    assert as_printed(members)["members"] == ["a,b"]
    assert text_if_text("ä".encode()) == "ä"
    assert text_if_text(b"\xff") == b"\xff"
