"""A service file without an edition, with real processes."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

from tests.cluster.cluster import titan, wait_until

pytestmark = pytest.mark.cluster

FILE = """
name: shop
project: false
jobs:
  - {id: report, retries: 0, command: exit 7}
  - id: api
    type: service
    secrets: [PASSWORD]
    health: {command: "true", min_healthy: 0s}
    command: echo "$$ $PASSWORD" >> STARTS; test "$PASSWORD" = good-value && exec sleep 600
"""


async def test_a_service_survives_an_unrelated_failure_and_a_wrong_secret(
    shared, tmp_path: Path
) -> None:
    starts, file = tmp_path / "starts", tmp_path / "shop.yaml"
    file.write_text(FILE.replace("STARTS", str(starts)))

    async def passwords() -> list[str]:
        return starts.read_text().split()[1::2]

    await shared.client.set_secret("PASSWORD", "good-value")
    code, _, err = await titan("services", "deploy", str(file), "--masters", shared.addresses[0])
    assert (code, "report" in err, "allow_failure" in err) == (1, True, True), err
    await shared.client.set_secret("PASSWORD", "wrong-value")
    os.kill(int(starts.read_text().split()[0]), signal.SIGKILL)
    seen = await wait_until(passwords, lambda seen: len(seen) >= 3, timeout_s=60)
    assert seen == ["good-value", "wrong-value", "good-value"]
    await shared.client.stop_service("api")


async def test_a_job_with_allow_failure_does_not_fail_the_deploy(shared, tmp_path: Path) -> None:
    text = FILE.replace("STARTS", "/dev/null").replace(
        "retries: 0", "retries: 0, allow_failure: true"
    )
    (file := tmp_path / "shop.yaml").write_text(text)
    await shared.client.set_secret("PASSWORD", "good-value")
    code, _, err = await titan("services", "deploy", str(file), "--masters", shared.addresses[0])
    assert code == 0, err
    await shared.client.stop_service("api")
