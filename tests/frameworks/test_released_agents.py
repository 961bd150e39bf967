"""Today's code finishes the agents that release 0.4.0 has left half-finished."""

import pytest

from tests.golden.python.resume import finish, restored

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]


async def test_a_released_agent_repeats_no_request_or_tool(tmp_path):
    async with restored(tmp_path) as cluster:
        output, effects = await finish(cluster, "agent")
    assert output == ["done", [0, 1, 2], [0, 1, 4], "012"]
    assert effects == [f"request {n}" for n in range(4)] + [f"tool {n}" for n in range(3)]


async def test_a_released_graph_repeats_no_node(tmp_path):
    async with restored(tmp_path) as cluster:
        output, effects = await finish(cluster, "graph")
    assert output == [[5, 6, 7], [1, 4, 9, 16, 25, 36], "123456"]
    assert effects == [f"node {n}" for n in range(1, 7)]
