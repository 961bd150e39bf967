"""A login selects its cluster, below the arguments and variables that name another."""

import pytest

from titan.sdk.transport import discovery


@pytest.fixture(autouse=True)
def _own_home(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for name in ("TITAN_MASTERS", "TITAN_HOST", "TITAN_PORT"):
        monkeypatch.delenv(name, raising=False)


def test_the_last_login_counts_unless_a_variable_names_a_cluster(monkeypatch):
    assert (discovery.chosen_masters(), discovery.first_masters(None)) == ((), ("127.0.0.1:9090",))
    discovery.select(["old:9090"])
    discovery.select(["a:9090"])
    assert discovery.first_masters(None) == ("a:9090",)
    monkeypatch.setenv("TITAN_PORT", "7")
    assert discovery.first_masters(None) == ("127.0.0.1:7",)
    monkeypatch.setenv("TITAN_MASTERS", "x,y")
    assert discovery.first_masters(None) == ("x:9090", "y:9090")


def test_the_selection_follows_the_members_of_its_own_cluster_only():
    discovery.select(["proxy:1"])
    discovery.follow_members("proxy:1", ["b:1", "a:1"])
    discovery.follow_members("a:1", ["a:1", "c:1"])
    discovery.follow_members("other:1", ["other:1"])
    assert discovery.selected_masters() == ("proxy:1", "a:1", "c:1")
