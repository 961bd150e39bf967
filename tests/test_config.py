"""Addresses as people write them and as Titan prints them."""

from __future__ import annotations

import pytest

from titan.config import as_typed, join_address, split_address, split_addresses
from titan.errors import UserError


@pytest.mark.parametrize("address", ["127.0.0.1:9090", "[::1]:9090", "db.example:1"])
def test_an_address_is_printed_as_it_can_be_typed(address: str) -> None:
    assert join_address(*split_address(address)) == address


@pytest.mark.parametrize("address", ["::1", "fe80::7", "10.0.0.1:", ":9090", "a:99999"])
def test_an_address_without_a_port_is_refused(address: str) -> None:
    with pytest.raises(UserError, match="invalid address"):
        split_address(address)


def test_an_ipv6_address_with_a_port_needs_no_brackets() -> None:
    assert split_address("::1:9090") == ("::1", 9090)


def test_addresses_may_be_divided_as_people_do() -> None:
    for text in ("a:1,b:2", "a:1, b:2,", " a:1 b:2", "a:1; b:2\n"):
        assert split_addresses(text) == ("a:1", "b:2")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("a,10.0.0.1", ("a:9090", "10.0.0.1:9090")),
        ("fd00::1,fd00::1:2", ("[fd00::1]:9090", "[fd00::1:2]:9090")),
        ("[fd00::1],[::1]:7,a:9090,a", ("[fd00::1]:9090", "[::1]:7", "a:9090")),
    ],
)
def test_ports_are_optional_in_a_list(typed, meant):
    assert split_addresses(typed) == split_addresses(as_typed(meant)) == meant
