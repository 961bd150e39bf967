"""A job of edition 1 whose script chooses edition 3 only after it has imported the adapters."""

import pytest

from tests.contract.test_agents import check_retried_agent

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]


async def test_no_patch_of_the_older_edition_remains(shared):
    await check_retried_agent(shared)
