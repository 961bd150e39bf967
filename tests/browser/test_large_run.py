"""The page of a run with more jobs than can be drawn one by one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from tests.browser.dashboard import shown, visit
from tests.cluster.cluster import Cluster
from tests.cluster.pipelines import deploy, write_pipeline
from tests.sizes import LONG

if TYPE_CHECKING:
    from playwright.async_api import Page

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(420),
    pytest.mark.asyncio(loop_scope="session"),
]


async def test_a_crowd_of_jobs_is_drawn_as_they_finish(cluster: Cluster, page: Page) -> None:
    levels, rows = (10, 100) if LONG else (12, 17)  # above 200 jobs, layout and drawing change
    count = levels * rows + 1
    drawn = cluster.data / "drawn"
    hold = f"until test -e {drawn}; do sleep 0.1; done"
    jobs: list[dict[str, Any]] = [{"id": "hold", "command": hold}]
    jobs += [
        {
            "id": f"j{level}-{n}",
            "command": "sleep 0.02" if LONG else ["true"],
            "depends_on": [f"j{level - 1}-{n}"] if level else ["hold"],
        }
        for level in range(levels)
        for n in range(rows)
    ]
    await page.add_init_script(MEASURE)
    run = await deploy(cluster, write_pipeline(cluster.data / "many.yaml", jobs))
    await visit(page, cluster, f"/runs/{run}")
    await shown(page, ".pills", f"{count - 1} pending")
    await page.locator(".far-boxes path").first.wait_for()
    await page.evaluate("window.paints = []; window.ends = []")
    drawn.touch()
    await cluster.wait_over(run, timeout_s=90)
    await shown(page, ".pills", f"{count} completed")
    await page.locator(f".far-boxes .state-completed[data-count='{count}']").wait_for()
    spans = sorted(await page.evaluate("window.paints"))
    print(f"from message to paint, ms: {_shares(spans)} of {len(spans)}")  # noqa: T201
    whole = sorted(await page.evaluate("window.ends"))
    print(f"from commit to paint, ms: {_shares(whole)} of {len(whole)}")  # noqa: T201
    assert await page.locator(".react-flow__node").count() == 0, (
        "a picture, not an element for each job"
    )
    box = await page.locator(".far-boxes path").bounding_box()
    assert box is not None
    x, y = box["x"] + 4, box["y"] + box["height"] / 2  # the first job stands alone in its column
    await page.mouse.move(x, y)
    await page.locator(".react-flow[title=hold]").wait_for()
    await page.mouse.click(x, y)
    await page.get_by_role("region", name="Job hold").wait_for()
    await page.locator(".react-flow__node[data-id=hold]").wait_for()  # near enough to be read
    await page.get_by_role("tab", name="gantt").click()
    await shown(page, ".gantt-words", f"{count:,} jobs")


def _shares(spans: list[float]) -> str:
    def at(share: float) -> float:
        return spans[min(len(spans) - 1, int(share * len(spans)))]

    return f"p50 {at(0.5):.0f}, p99 {at(0.99):.0f}, max {spans[-1]:.0f}" if spans else "none"


# When a piece of the stream with jobs arrives, and when the frame after it has been painted.
MEASURE = """
window.paints = []; window.ends = [];
const read = ReadableStreamDefaultReader.prototype.read;
ReadableStreamDefaultReader.prototype.read = function () {
  return read.call(this).then((piece) => {
    if (typeof piece.value === "string" && piece.value.includes("event: jobs")) {
      const came = performance.now();
      const ended = [...piece.value.matchAll(/"ended_ms":(\\d{13})/g)].map((match) => Number(match[1]));
      requestAnimationFrame(() => {
        const channel = new MessageChannel();
        channel.port1.onmessage = () => {
          window.paints.push(performance.now() - came);
          const now = Date.now();
          window.ends.push(...ended.map((each) => now - each));
        };
        channel.port2.postMessage(0);
      });
    }
    return piece;
  });
};
"""
