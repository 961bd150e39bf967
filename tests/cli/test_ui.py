"""`titan ui` finds an address of the dashboard that a browser can open."""

import pytest

from titan.cli.tools.ui import dashboard_of
from titan.errors import UserError
from titan.wire.messages import MasterInfo


def master(number, **fields):
    return MasterInfo(id=f"m-{number}", address=f"10.0.0.{number}:9090", **fields)


def test_a_master_without_a_reachable_dashboard_is_passed_over(capsys):
    masters = [master(1), master(2, http="127.0.0.1:9080", dashboard="http://127.0.0.1:9080/")]
    with pytest.raises(UserError):
        dashboard_of(masters[:1], uses_tls=False)
    assert dashboard_of(masters, uses_tls=False) == "http://127.0.0.1:9080/"
    assert "10.0.0.2" in capsys.readouterr().err
    masters.append(master(3, http="127.0.0.1:9080", dashboard="https://example.org/titan/"))
    assert dashboard_of(masters, uses_tls=False) == "https://example.org/titan/"


@pytest.mark.parametrize(("uses_tls", "scheme"), [(True, "https"), (False, "http")])
def test_the_dashboard_of_an_older_master_has_tls_if_its_connection_does(uses_tls, scheme):
    found = dashboard_of([master(1, http="10.0.0.1:9080")], uses_tls=uses_tls)
    assert found == f"{scheme}://10.0.0.1:9080/"
