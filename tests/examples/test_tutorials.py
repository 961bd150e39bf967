"""Follows each tutorial in an empty folder, changing only its ports.

A block that starts with `# NAME` is a file, an `sh` block is run, and a `text` block lists output
expected from the block before it. A `console` block must print what it shows, as in `manual.py`.
"""

import json
import os
import re
import shlex
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cluster import forks
from tests.cluster.cluster import CALM
from tests.examples.manual import Block, shows
from tests.examples.shell import run_line
from titan.cli.local import quiet_ports
from titan.sdk import TitanClient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

PAGES = Path(__file__).parents[2] / "docs/get-started"
READ_ONLY = ("cat ", "titan gates", "titan why ", "titan store get ")
TIMEOUT_S = 60


class Reader:
    def __init__(self, folder: Path, terminals: ExitStack) -> None:
        (self.port, self.http_port), (self.alert_port, self.published_port) = quiet_ports(2)
        self.folder, self.terminals = folder, terminals
        self.masters = f"127.0.0.1:{self.port}"
        env = {name: value for name, value in os.environ.items() if not name.startswith("TITAN_")}
        env["PATH"] = f"{Path(forks.program()).parent}:{env['PATH']}"
        env["TITAN_MASTERS"] = self.masters
        self.options = {"cwd": folder, "env": CALM | env}

    def follow(self, page: Path) -> None:
        text = page.read_text().replace("8099", str(self.alert_port))
        text = text.replace("8480", str(self.published_port))
        commands = output = ""
        for language, block in re.findall(r"```(\w+)\n(.*?)```", text, re.DOTALL):
            if file := re.match(r"# (\w+\.\w+)\n", block):
                (self.folder / file[1]).write_text(block)
            elif language == "text":
                self.expect(block, commands, output)
            elif language == "console":
                for command, shown in Block(0, language, block, "", "").commands():
                    self.compare(command, shown)
            elif block.startswith("titan up"):
                self.start_cluster(
                    f"{block.strip()} --port {self.port} --http-port {self.http_port}"
                )
            elif block == "python3 alerts.py\n":
                self.serve(block)
            else:
                commands = block.removesuffix("titan down\n")  # It runs after the test's checks.
                output = "".join(map(self.run, commands.splitlines()))

    def start_cluster(self, line: str) -> None:
        if " -d " in line:
            self.run(line)
            self.terminals.callback(self.run, "titan down")
        else:
            self.serve(line)

    def serve(self, line: str) -> None:
        process = subprocess.Popen(
            shlex.split(line), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, **self.options
        )
        self.terminals.enter_context(process)
        self.terminals.callback(process.terminate)
        assert process.stdout.readline(), f"{line} exited before it was ready"

    def run(self, line: str, *, merges_stderr: bool = False) -> str:
        code, out, err = run_line(
            line, timeout_s=TIMEOUT_S, merges_stderr=merges_stderr, **self.options
        )
        if not line.startswith(READ_ONLY):  # those can come too early; `expect` polls them
            expected = 1 if line.endswith("# exit code 1") else 0
            assert code == expected, f"{line}\n{out}{err}"
        return out

    def compare(self, command: str, shown: str) -> None:
        if "GATE" in command:
            [gate] = json.loads(self.run("titan gates --json"))
            command = command.replace("GATE", gate["id"])
        deadline = time.monotonic() + TIMEOUT_S
        while not shows(shown, printed := self.run(command, merges_stderr=True)):
            can_poll = command.startswith(READ_ONLY) and time.monotonic() < deadline
            assert can_poll, f"{command} printed:\n{printed}"
            time.sleep(0.5)

    def expect(self, expected: str, commands: str, output: str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while missing := [line for line in expected.splitlines() if line not in output]:
            can_poll = commands.startswith(READ_ONLY) and time.monotonic() < deadline
            assert can_poll, f"{commands}did not print {missing}:\n{output}"
            time.sleep(0.5)
            output = "".join(map(self.run, commands.splitlines()))


@pytest.mark.parametrize(
    ("page", "states", "job", "attempts"),
    [
        ("quickstart.md", ["COMPLETED", "COMPLETED"], "report", 1),
        ("tutorial-tasks.md", ["COMPLETED"], "bill", 2),
        ("tutorial-agent.md", ["COMPLETED"], "agent", 3),
        ("tutorial-service.md", ["RUNNING", "COMPLETED"], "web", 1),
        ("from-cron.md", ["COMPLETED", "COMPLETED"], "report", 1),
        ("from-python.md", ["COMPLETED", "COMPLETED"], "daily", 1),
        ("tutorial-etl.md", ["FAILED", "COMPLETED"], "extract", 2),
    ],
)
def test_a_tutorial_works_as_written(
    page: str, states: list[str], job: str, attempts: int, tmp_path: Path
) -> None:
    with ExitStack() as terminals:
        reader = Reader(tmp_path, terminals)
        reader.follow(PAGES / page)
        with TitanClient(reader.masters) as client:
            for run in client.runs.list()[states.count("RUNNING") :]:
                client.runs.wait(run.id, timeout=TIMEOUT_S)
            assert [run.state for run in client.runs.list()] == states
            assert client.jobs.get(job).attempts == attempts
