"""`titan wait` exits as `titan run` would have, and changes say what they changed."""

from __future__ import annotations

import pytest

from tests.cluster.cluster import Cluster, titan

pytestmark = pytest.mark.cluster


async def test_wait_exits_with_the_code_of_the_run(shared: Cluster) -> None:
    env = {"TITAN_MASTERS": ",".join(shared.addresses)}
    for code in (0, 7):
        work = ("--no-files", "--name", "check", "--", "sh", "-c", f"exit {code}")
        run = (await titan("deploy", *work, env=env))[1].strip()
        assert (await titan("wait", run, env=env))[0] == code
    assert "rerunning check" in (await titan("rerun", run, env=env))[1]
    assert (await titan("wait", run, "--json", env=env))[0] == 1
    assert (await titan("wait", "absent", env=env))[0] == 4
