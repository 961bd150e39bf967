"""compose.yaml: its commands are ones that `titan` takes, and its services stop in peace."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
import yaml

from titan.cli.servers.node import node
from titan.cli.servers.worker import worker
from titan.config import split_address

ROOT = Path(__file__).parents[2]
SERVICES = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]


@pytest.mark.parametrize("name", SERVICES)
def test_a_service_of_the_compose_file_is_one_that_titan_can_start(name: str) -> None:
    service = SERVICES[name]
    kind, *words = shlex.split(service["command"])
    given = {"node": node, "worker": worker}[kind].make_context(kind, words).params
    assert service["volumes"] == [f"{name}:{given['data']}"]
    stops_s = float(service["stop_grace_period"].rstrip("s"))
    if kind == "node":
        assert split_address(given["listen"])[0] == name
        assert given["listen"] in service["environment"]["TITAN_MASTERS"].split(",")
        assert all(port.startswith("127.0.0.1:") for port in service["ports"])
    else:
        assert given["drain_s"] + given["stop_s"] < stops_s
