"""One wrong address among the masters does not stop or mislead a client."""

from titan.errors import ConnectionLost
from titan.sdk import AsyncClient
from titan.wire.dial_errors import dial_error
from titan.wire.distrust import distrust
from titan.wire.endpoint import listen
from titan.wire.handler import Refusing
from titan.wire.messages import MasterInfo, Welcome


async def test_a_member_that_founded_an_empty_cluster_is_skipped(caplog):
    def master(cluster, members):
        def greet(_connection, _hello):
            named = tuple(MasterInfo(id="", address=one.address) for one in members())
            return Welcome(cluster_id=cluster, id="m", masters=named), Refusing()

        return listen("127.0.0.1:0", greet)

    async def cluster_of(connection, _left_s):
        return connection.welcome.cluster_id

    wiped = await master("empty", lambda: [wiped])
    healthy = await master("real", lambda: [wiped, healthy])
    try:
        async with AsyncClient([wiped.address, healthy.address]) as client:
            assert await client._session.transport.retry(cluster_of) == "real"
    finally:
        for one in (wiped, healthy):
            one.close()
            await one.wait_closed()
    assert f"{wiped.address} has lost its data" in caplog.text
    assert "[skipped_master]" in caplog.text


def test_a_wrong_address_is_final_only_if_no_other_master_may_return():
    wrong, down = distrust("foreign_master", address="a:1"), ConnectionLost("down")
    removed = distrust("removed", id="ann")
    assert dial_error([wrong]) is wrong
    assert dial_error([wrong, down]).retryable
    assert dial_error([wrong, down, removed]) is removed
