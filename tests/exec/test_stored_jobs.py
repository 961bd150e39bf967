"""Jobs that release 0.6.0 has stored, whose marker or `strict` differs from that of a new declaration."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from tests.exec.running import result
from tests.exec.support import order
from titan.exec.isolation.launcher import IsolationLauncher
from titan.exec.launch.command_line import command_elsewhere


@pytest.mark.parametrize("line", [b"false; true", b"false | cat", b"x=$(false; true)"])
async def test_a_command_follows_its_stored_strict(master, start, line):
    await start()
    master.say(order(1, shell=line, edition=1, strict=False))
    master.say(order(2, shell=line, edition=1, strict=True))
    master.say(order(3, shell=line))
    assert [(await result(master, number)).exit_code for number in (1, 2, 3)] == [0, 1, 1]


def test_a_command_without_strict_keeps_the_shell_of_its_image():
    spec = order(1, shell=b"false; true", edition=1, strict=False).spec
    argv = command_elsewhere(spec, cwd=Path(), seen=Path(), python="python3", shell=b"sh")
    assert argv == [b"sh", b"-c", b"false; true", b"titan"]


@pytest.mark.parametrize(("edition", "others"), [(1, ()), (2, ("192.0.2.1",)), (3, ("192.0.2.1",))])
def test_the_container_of_a_service_of_edition_1_stays_on_loopback(tmp_path, edition, others):
    engine = Mock(host="127.0.0.1", shares_network=lambda: False)
    launcher = IsolationLauncher(
        tmp_path / "isolation",
        techniques=Mock(engine=engine),
        environments=Mock(),
        tools=Mock(),
        users=None,
        handed=(),
        marker=tmp_path / "marker",
        kept=(),
    )
    how = {"type": "service", "isolation": "container", "network": True, "edition": edition}
    service = replace(order(1, port=8000, **how), found_host="192.0.2.1")
    assert launcher.published(service) == ("127.0.0.1", *others)
