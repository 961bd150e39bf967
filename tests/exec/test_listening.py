"""Where a service answers is read from the sockets that it has bound."""

import socket

import pytest

from titan.exec.services.monitor import observed

FOUND = "127.0.0.7"


@pytest.mark.parametrize(
    ("bound", "hosts"),
    [
        ("127.0.0.1", ("127.0.0.1", "")),
        ("0.0.0.0", ("127.0.0.1", FOUND)),
        (FOUND, (FOUND, FOUND)),
        ("127.0.0.8", ("127.0.0.1", "")),
    ],
)
def test_other_machines_get_only_what_the_service_has_bound(bound, hosts):
    with socket.create_server((bound, 0)) as server:
        assert observed(server.getsockname()[1], found_host=FOUND) == hosts
