"""What the words of `titan run` mean, and the items of `--each` and `--array`."""

from __future__ import annotations

import io
import json
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from titan.cli import main as cli_main
from titan.cli.output import JSON_KEY
from titan.cli.submit.many import items_of
from titan.cli.submit.out_files import download_outputs
from titan.cli.submit.run import run as run_command
from titan.cli.submit.work import Asked, Words, folder_that_travels, work_of
from titan.errors import UserError
from titan.files.file_metadata import Listing
from titan.pipeline_file.local_variables import missing_in
from titan.sdk.artifacts import JobFile, _FileSet
from titan.spec.manifest import FileEntry

PIPELINE = "project: false\njobs: [{id: a, command: 'true'}]\n"


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with a pipeline and scripts, which one is in."""
    folder = tmp_path / "project"
    folder.mkdir()
    monkeypatch.chdir(folder)
    (folder / "p.yaml").write_text(PIPELINE)
    (folder / "train.py").write_text("")
    (folder / "tool").write_text("#!/bin/sh\n")
    (folder / "plot.R").write_text("")
    return folder


@pytest.mark.parametrize(
    ("typed", "is_pipeline", "words", "own"),
    [
        ("p.yaml --param a=1 --json", True, ("p.yaml",), {"json": True}),
        ("--json p.yaml --label a=b", True, ("p.yaml",), {"json": True}),
        ("-- p.yaml", True, ("p.yaml",), {}),
        (
            "train.py --epochs 3 --json",
            False,
            ("train.py", "--epochs", "3", "--json"),
            {"json": False},
        ),
        ("--gpus 1 tool -v", False, ("tool", "-v"), {"gpus": 1.0}),
        ("--env A=1 -- make -j4", False, ("make", "-j4"), {"env": ("A=1",)}),
        ("echo --name x", False, ("echo", "--name", "x"), {"name": ""}),
        ("train.py -- x", False, ("train.py", "--", "x"), {}),
    ],
)
@pytest.mark.usefixtures("here")
def test_options_before_a_script_are_titans(
    typed: str, is_pipeline: bool, words: tuple[str, ...], own: dict[str, object]
) -> None:
    context = run_command.make_context("run", typed.split())
    found = context.params["file"]
    assert (found.words, found.pipeline is not None) == (words, is_pipeline)
    given = {**context.params, "json": JSON_KEY in context.meta}
    assert {name: given[name] for name in own} == own


@pytest.mark.parametrize(
    ("typed", "told"),
    [
        ("", "specify what to run"),
        ("tain.py", "did you mean 'train.py'"),
        ("q.yaml", "did you mean 'p.yaml'"),
        ("plot.R", "titan run -- Rscript plot.R"),
        ("no-such-tool -x", "titan run -- no-such-tool"),
        ("--env-file .env train.py", "--secret NAME"),
        ("--with-requirements r.txt train.py", "--environment FILE"),
        ("--gpus 1 p.yaml", "--gpus is for a script"),
        ("--param a=1 train.py", "--param is for pipelines"),
        ("--worker-tag x train.py", "'--worker-tags'"),
        ("--memory lots train.py", "e.g. 4G"),
        ("--env HOMME train.py", "did you mean HOME"),
        ("--array 5-x -- true", "1-100"),
        ("--each nothing.txt -- true", "does not exist"),
        ("--array 1-3 --each p.yaml -- true", "mutually exclusive"),
    ],
)
@pytest.mark.usefixtures("here")
def test_what_cannot_be_meant_is_told_with_what_was(
    typed: str, told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli_main.run(["run", *typed.split()]) == 2
    assert told in capsys.readouterr().err


@pytest.mark.usefixtures("here")
def test_words_become_a_job() -> None:
    asked = Asked(gpus=1, memory=4096, requirement="GPU, EU", env=("A=b=c",), timeout="10m")
    made = work_of(Words(("python", "train.py", "-v"), is_command=True), asked)
    assert made.name == "train"
    assert made.how["command"] == [b"python", b"train.py", b"-v"]
    assert made.how["resources"] == {"gpus": 1, "memory": "4096MiB"}
    assert (made.how["worker_tags"], made.how["env"]) == (["GPU", "EU"], {"A": "b=c"})
    assert work_of(Words(("ls | wc -l",), is_command=True), Asked()).how["command"] == b"ls | wc -l"
    service = work_of(Words(("train.py", "--port=8080")), Asked()).how
    assert (service["type"], service["port"]) == ("service", 8080)
    for words, asked in (
        (("train.py", "--port", "8080"), Asked(service=False)),
        (("train.py", "--host", "db", "--port", "5432"), Asked()),
        (("train.py", "--port", "COM3"), Asked()),
    ):
        assert "type" not in work_of(Words(words), asked).how


def test_a_home_is_no_project(here: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert folder_that_travels(None) == here
    monkeypatch.setenv("HOME", str(here))
    assert folder_that_travels(None) is None
    (here / "sub").mkdir()
    assert folder_that_travels(here / "sub" / "x.py") == here / "sub"


def test_lines_keep_their_numbers_and_their_bytes(
    here: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (here / "list").write_bytes(b"a b\r\n\n\xff\n c")
    assert items_of("list", "") == {"1": b"a b", "3": b"\xff", "4": b" c"}
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(b"a\nb\0c\0")))
    assert items_of("-", "") == {"1": b"a\nb", "2": b"c"}
    assert list(items_of("*.py", "").values()) == [b"train.py"]
    with pytest.raises(UserError, match="no items in"):
        items_of("*.png", "")


def test_numbers_come_in_ranges_and_steps() -> None:
    assert list(items_of("", "1-3,7,0-90:45")) == ["1", "2", "3", "7", "0", "45", "90"]
    assert items_of("", "008-010") == {"8": b"008", "9": b"009", "10": b"010"}


def test_patterns_may_be_absolute_or_recursive(here: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(here))
    for pattern in (f"{here}/*.py", "~/*.py", f"{here.parent}/**.py"):
        assert items_of(pattern, "") == {"1": bytes(here / "train.py")}


def left(path: str, digest: str) -> _FileSet:
    listing = Listing((FileEntry(path, digest, 1, 0),), {}, {})
    return _FileSet("x", [JobFile("x", path, 1, 0, digest)], listing)


@pytest.mark.parametrize(("digests", "together"), [("aa", True), ("ab", False)])
async def test_copies_do_not_overwrite_each_others_files(digests, together, capsys) -> None:
    client = AsyncMock()
    client._session.artifacts.download.return_value = []
    client._session.artifacts.file_sets.return_value = [left("r.txt", one) for one in digests]
    await download_outputs(client, "r-1", sent={})
    assert client._session.artifacts.download.call_args.kwargs["together"] is together
    assert ("r.txt" in capsys.readouterr().err) is not together


async def test_local_files_that_the_job_has_deleted_are_named(here, capsys) -> None:
    client = AsyncMock()
    client._session.artifacts.download.return_value = []
    client._session.artifacts.file_sets.return_value = [left("out/new", "a")]
    sent = dict.fromkeys(("out/new", "out/stale", "other"))
    (here / "out").mkdir()
    for name in sent:
        (here / name).touch()
    await download_outputs(client, "r-1", sent=sent, patterns=("out",))
    said = capsys.readouterr().err
    assert [name for name in sent if name in said] == ["out/stale"]


@pytest.mark.parametrize(
    ("command", "missing"),
    [
        ("echo $MODE ${DAY} $HOME $UNSET", ["DAY", "MODE"]),
        ("MODE=a; echo $MODE $GIVEN", []),
        ("MODE=${MODE:-fast}", ["MODE"]),
    ],
)
def test_variables_that_only_the_shell_has_are_named(monkeypatch, command, missing):
    for name in ("MODE", "DAY", "GIVEN"):
        monkeypatch.setenv(name, "1")
    assert missing_in(command, given={"GIVEN"}) == missing


def test_a_first_pipeline_is_written_and_sound(
    here: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli_main.run(["init", "new"]) == 0
    assert cli_main.run(["validate", "new/pipeline.yaml"]) == 0
    assert "4 jobs, ready to run" in capsys.readouterr().out
    assert cli_main.run(["init", "new"]) == 2
    (here / "bad.yaml").write_text("jobs:\n  - id: a\n    comand: x\n")
    (here / ".gitignore").write_text("left.py\n")
    (here / "left.py").touch()
    (here / "out.yaml").write_text("jobs: [{id: a, file: left.py}]\n")
    assert cli_main.run(["validate", "--json", "bad.yaml", "out.yaml"]) == 2
    bad, out = json.loads(capsys.readouterr().out)
    assert {"field": "jobs[0].comand", "line": 3, "column": 5}.items() <= bad["problems"][1].items()
    assert "left.py is left out" in out["problems"][0]["message"]
