"""Home and Runs before many runs: processor time per key, and memory while updates keep coming."""

# ruff: noqa: T201

from __future__ import annotations

import argparse
import asyncio
import itertools
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.browser.chromium import chromium
from tests.cluster.cluster import Cluster, running
from titan.sdk import TitanJob

if TYPE_CHECKING:
    from playwright.async_api import CDPSession, Page

PERIOD_S: Final = 2.5  # between two runs
SAMPLES: Final = 12


async def fill(cluster: Cluster, *, runs: int) -> None:
    """Ended runs that cost no process: each is cancelled while it waits."""
    numbers = iter(range(runs))

    async def submit() -> None:
        for number in numbers:
            jobs = [TitanJob("a", command="true", worker_tags="NOBODY")]
            labels = {"n": str(number)}
            run = await cluster.client.runs.submit(f"batch-{number % 5}", jobs, labels=labels)
            await cluster.client.runs.cancel(run)

    await asyncio.gather(*(submit() for _ in range(50)))


async def keep_busy(cluster: Cluster) -> None:
    """A run of two jobs every few seconds; some fail."""
    for number in itertools.count():
        command = "echo 'no such table'; exit 1" if number % 37 == 0 else "true"
        jobs = [TitanJob("a", command="sleep 3"), TitanJob("b", command=command, retries=0)]
        await cluster.client.runs.submit(f"live-{number % 6}", jobs)
        await asyncio.sleep(PERIOD_S)


async def metrics(devtools: CDPSession) -> dict[str, float]:
    found = await devtools.send("Performance.getMetrics")
    return {row["name"]: row["value"] for row in found["metrics"]}


async def time_keys(page: Page, devtools: CDPSession) -> None:
    """From the end of the list; each key is answered and drawn before the next."""
    await page.locator(".run-table .tag").first.wait_for()
    await page.locator(".run-table").press("End")
    await page.get_by_role("link", name="n=0", exact=True).wait_for()
    text, before = "batch-3", await metrics(devtools)
    for key in text:
        async with page.expect_response("**/search/runs?*"):
            await page.get_by_role("searchbox").press(key)
        await page.wait_for_timeout(500)
    used_s = (await metrics(devtools))["TaskDuration"] - before["TaskDuration"]
    print(f"main thread per key: {1000 * used_s / len(text):.0f} ms", flush=True)
    await page.get_by_role("searchbox").clear()


async def watch(pages: dict[str, CDPSession], *, minutes: float) -> None:
    begun_s = time.monotonic()
    for sample in range(SAMPLES + 1):
        await asyncio.sleep(begun_s + 60 * minutes * sample / SAMPLES - time.monotonic())
        for path, devtools in pages.items():
            await devtools.send("HeapProfiler.collectGarbage")
            now = await metrics(devtools)
            print(
                f"{(time.monotonic() - begun_s) / 60:3.0f} min {path:6}"
                f"heap {now['JSHeapUsedSize'] / 1e6:5.1f} MB, {now['Nodes']:5.0f} nodes, "
                f"main thread {now['TaskDuration']:5.1f} s",
                flush=True,
            )


async def main(data: Path, *, runs: int, minutes: float) -> None:
    made = Cluster(data, masters=1, workers=1, slots=8)
    async with running(made) as cluster, chromium() as browser:
        await fill(cluster, runs=runs)
        base = f"http://{cluster.masters[0].http}"
        print(f"{runs} runs at {base}", flush=True)
        pages = {}
        for path in ("/", "/runs"):
            page = await browser.new_page(viewport={"width": 1440, "height": 900})
            await page.goto(base + path)
            pages[path] = await page.context.new_cdp_session(page)
            await pages[path].send("Performance.enable", {"timeDomain": "threadTicks"})
        await time_keys(page, pages["/runs"])
        async with asyncio.TaskGroup() as tasks:
            load = tasks.create_task(keep_busy(cluster), name="load")
            await watch(pages, minutes=minutes)
            load.cancel()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=10_000)
    parser.add_argument("--minutes", type=float, default=60)
    with tempfile.TemporaryDirectory(prefix="titan-endurance-") as folder:
        asyncio.run(main(Path(folder), **vars(parser.parse_args())))
