"""The answer to a greeting is the first frame that a dialler gets."""

from unittest.mock import Mock

from titan.wire.connection import PING_AFTER_S, Connection
from titan.wire.handler import Refusing


async def test_a_stall_between_hello_and_welcome_sends_no_ping():
    connection = Connection(is_dialler=False)
    connection.send_frame = Mock()
    connection.greeting.set_result(None)
    connection.heard_s -= PING_AFTER_S
    for pings in (0, 1):
        connection._watch()
        connection._watchdog.cancel()
        assert connection.send_frame.call_count == pings
        connection.start(Refusing())
