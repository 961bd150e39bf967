"""A cluster and a browser page for each test.

The tests of a process share one browser, which belongs to one event loop. So tests that take `page`, and
their async fixtures, run on the session's loop.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio

from tests.browser.chromium import chromium, why_not
from tests.cluster.cluster import Cluster, running

if TYPE_CHECKING:
    from playwright.async_api import Browser, Page

WAIT_MS = 60_000  # Chromium renders in software, which is slow on a busy machine


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Without a browser, say so by the reason of every skip."""
    reason = why_not()
    for item in items:
        if reason and Path(__file__).parent in item.path.parents and "page" in item.fixturenames:
            item.add_marker(pytest.mark.skip(reason=reason))


@pytest.fixture
def masters() -> int:
    """Tests that use followers or failover override this with `parametrize`."""
    return 1


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def browser() -> AsyncIterator[Browser]:
    async with chromium() as made:
        yield made


@pytest_asyncio.fixture(loop_scope="session")
async def cluster(tmp_path: Path, masters: int) -> AsyncIterator[Cluster]:
    made = Cluster(tmp_path / "cluster", masters=masters, workers=2, slots=8)
    async with running(made) as ready:
        await ready.wait_http()
        yield ready


@pytest_asyncio.fixture(loop_scope="session")
async def page(cluster: Cluster, browser: Browser) -> AsyncIterator[Page]:
    """A page that fails the test when anything in it fails, or asks anybody but the masters."""
    problems: list[str] = []
    ports = [member.http.rpartition(":")[2] for member in cluster.masters]
    ours = tuple(f"http://{host}:{port}/" for port in ports for host in ("127.0.0.1", "localhost"))
    async with await browser.new_context(
        viewport={"width": 1280, "height": 800},
        reduced_motion="reduce",  # a running job blinks, and every frame is drawn in software
    ) as context:
        context.set_default_timeout(WAIT_MS)
        made = await context.new_page()
        made.on("pageerror", lambda error: problems.append(f"error: {error}"))
        made.on("dialog", lambda dialog: problems.append(f"dialog: {dialog.message}"))
        made.on(
            "request",
            lambda request: (
                None
                if request.url.startswith((*ours, "data:", "blob:"))
                else problems.append(f"asked {request.url}")
            ),
        )
        yield made
        assert not problems, problems
