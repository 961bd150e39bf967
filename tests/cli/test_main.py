"""The `titan` command itself: finding commands, telling errors, exit codes."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import click
import pytest

from titan.cli import main as cli_main
from titan.cli.local import quiet_ports
from titan.errors import InvalidSpec, NotFound, Unavailable


@pytest.fixture(autouse=True)
def no_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("TITAN_MASTERS", "TITAN_HOST", "TITAN_PORT", "TITAN_DEBUG"):
        monkeypatch.delenv(name, raising=False)


def test_every_command_of_the_help_exists_and_has_that_name() -> None:
    ctx = click.Context(cli_main.cli)
    for name in cli_main.cli.list_commands(ctx):
        command = cli_main.cli.get_command(ctx, name)
        assert command is not None
        assert command.name == name
        assert command.help, name


@pytest.mark.parametrize("name", list(cli_main.ENTRIES))
def test_every_command_has_help(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli_main.run([name, "--help"]) == 0
    assert "Usage: titan" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", {one.module: one.name for one in cli_main.ENTRIES.values()}.values()
)
def test_a_command_starts_in_a_new_interpreter(name: str) -> None:
    """Other tests have loaded all modules, so no import of theirs is still lazy."""
    command = [sys.executable, "-m", "titan.cli.main", name, "--help"]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")


def test_help_imports_no_command_and_nothing_heavy() -> None:
    code = (
        "import sys; from titan.cli import main; main.run(['--help']);"
        "heavy = ('rich', 'asyncio', 'msgspec', 'aiohttp', 'titan.sdk', 'titan.master',"
        "'titan.cli.servers');"
        "sys.exit(','.join(name for name in heavy if name in sys.modules) or 0)"
    )
    ended = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stderr


def test_commands_that_only_look_load_nothing_that_submits_or_draws() -> None:
    code = (
        "import sys, titan.cli.monitor.jobs, titan.cli.monitor.logs, titan.cli.monitor.runs;"
        "import titan.sdk.async_client;"
        "heavy = ('rich', 'aiohttp', 'cryptography', 'titan.sdk.runs', 'titan.project.bundle', 'yaml');"
        "sys.exit(','.join(name for name in heavy if name in sys.modules) or 0)"
    )
    ended = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stderr


@pytest.mark.parametrize(
    ("arguments", "code", "says"),
    [
        (["nod"], 2, "No such command 'nod'"),
        (["node"], 2, "--data"),
        (["runs", "--masters", "non:sense"], 2, "invalid address"),
        (["runs", "--masters", "http://127.0.0.1:9080"], 2, "is a URL"),
        (["run", "absent.yaml"], 2, "absent.yaml"),
        (["store", "set", "key"], 2, "either VALUE or --from-file"),
        (["up", "--num-masters", "2"], 2, "tolerate no more failures"),
        (["node", "--data", "d", "--tls", "--join", "127.0.0.1:1"], 2, "joining needs a token"),
        (
            ["node", "--data", "d", "--listen", "127.0.0.1:2", "--peers", "127.0.0.1:1"],
            2,
            "own address",
        ),
    ],
)
def test_a_users_mistake_is_an_error_with_a_code_and_no_traceback(
    arguments: list[str], code: int, says: str, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    before = Path.cwd()
    os.chdir(tmp_path)
    try:
        assert cli_main.run(arguments) == code
    finally:
        os.chdir(before)
    out, err = capsys.readouterr()
    assert out == ""
    assert err.startswith("error: ")
    assert says in err
    assert "Traceback" not in err
    assert list(tmp_path.iterdir()) == []


def test_a_file_that_is_not_there_leads_to_the_one_that_was_meant(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    (tmp_path / "pipeline.yaml").touch()
    assert cli_main.run(["run", str(tmp_path / "pipeline.yml")]) == 2
    assert "does not exist; did you mean 'pipeline.yaml'?" in capsys.readouterr().err


def test_no_cluster_is_said_at_once(capsys: pytest.CaptureFixture[str]) -> None:
    (port, _), *_ = quiet_ports(1)
    assert cli_main.run(["runs", "--masters", f"127.0.0.1:{port}"]) == Unavailable.exit_code
    err = capsys.readouterr().err
    assert "cannot reach a master" in err
    assert "hint: " in err


def test_errors_keep_their_exit_codes_and_show_every_problem(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert cli_main.report(NotFound("no run r-1")) == 4
    assert cli_main.report(InvalidSpec(problems=("a.yaml:1:1: one", "a.yaml:2:1: two"))) == 2
    assert capsys.readouterr().err.splitlines() == [
        "error: no run r-1",
        "error: a.yaml:1:1: one",
        "  a.yaml:2:1: two",
    ]


def test_a_defect_says_so_and_shows_the_traceback_only_on_request(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert cli_main.report(KeyError("x")) == 70
    err = capsys.readouterr().err
    assert "internal error: KeyError" in err
    assert "Traceback" not in err
    monkeypatch.setenv("TITAN_DEBUG", "1")
    try:
        raise KeyError("x")
    except KeyError as error:
        cli_main.report(error)
    assert "Traceback" in capsys.readouterr().err


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_scripts_are_printed(shell: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli_main.run(["completion", shell]) == 0
    assert "_TITAN_COMPLETE" in capsys.readouterr().out


def test_completion_completes_commands() -> None:
    script = Path(sys.executable).with_name("titan")
    asked = {"_TITAN_COMPLETE": "bash_complete", "COMP_WORDS": "titan clu", "COMP_CWORD": "1"}
    ended = subprocess.run(
        [str(script)], env={**os.environ, **asked}, capture_output=True, text=True, check=True
    )
    assert ended.stdout.split() == ["plain,cluster"]


def test_the_schema_is_a_json_schema(capsys: pytest.CaptureFixture[str]) -> None:
    import json

    assert cli_main.run(["schema"]) == 0
    assert json.loads(capsys.readouterr().out)["$schema"].startswith("https://json-schema.org/")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        (["statsu"], "titan status"),
        (["ls"], "titan runs"),
        (["store", "put", "a", "b"], "titan store set"),
        (["help", "workers", "ls"], "titan workers list"),
    ],
)
def test_a_wrong_word_is_answered_with_the_command_that_was_meant(
    typed: list[str], meant: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli_main.run(typed) == 2
    assert f"did you mean `{meant}`?" in capsys.readouterr().err


def test_help_is_a_word_too(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli_main.run(["help", "store", "set"]) == 0
    assert capsys.readouterr().out.startswith("Usage: titan store set")


def test_a_negative_number_is_a_value(capsys: pytest.CaptureFixture[str]) -> None:
    (port, _), *_ = quiet_ports(1)
    masters = ["--masters", f"127.0.0.1:{port}"]
    for words in (["store", "set", "offset", "-5"], ["signal", "r", "n", "-0.5"]):
        assert cli_main.run([*words, *masters]) == Unavailable.exit_code  # it was understood
    assert cli_main.run(["store", "set", "offset", "-5", "--tll", "3", *masters]) == 2
    assert cli_main.run(["runs", "-x"]) == 2
    assert "starts with '-' after --" in capsys.readouterr().err


def test_a_script_is_no_pipeline(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    script, pipeline = tmp_path / "tool", tmp_path / "a.yaml"
    script.write_text("#!/bin/sh\necho 1\n")
    pipeline.write_text("project: false\njobs: [{id: a, command: 'true'}]\n")
    assert cli_main.run(["run", "--param", "n=1", str(script)]) == 2
    assert cli_main.run(["deploy", str(pipeline), "3"]) == 2
    err = capsys.readouterr().err
    assert "--param is for pipelines" in err
    assert "an argument like '3' is for a script" in err


def test_letters_that_a_terminal_lacks_are_spelt_out() -> None:
    ended = subprocess.run(
        [sys.executable, "-m", "titan", "run", "--help"],
        env={**os.environ, "PYTHONIOENCODING": "latin-1"},
        capture_output=True,
        check=False,
    )
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert b"TAG,\\u2026" in ended.stdout


def test_a_closed_output_and_a_full_disk_leave_the_exit_code() -> None:
    script = f"PYTHONUNBUFFERED= {sys.executable} -m titan"
    ended = subprocess.run(
        ["bash", "-c", f"{script} help >&- && {{ {script} nod 2>/dev/full; echo $?; }}"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert (ended.stdout, ended.stderr) == ("2\n", "")


@pytest.mark.parametrize("amount", ["_", "1__0", "1_"])
def test_a_misplaced_underscore_in_an_amount_is_the_users_error(amount: str, capsys) -> None:
    assert cli_main.run(["budgets", "set", "r", "--unit", f"tokens={amount}"]) == 2
    assert "is not NAME=N" in capsys.readouterr().err
