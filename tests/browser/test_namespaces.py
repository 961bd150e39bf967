"""The chooser of namespaces in a real browser."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.browser.test_pages import base, shown
from tests.cluster.cluster import Cluster
from titan.sdk import AsyncClient, TitanJob

if TYPE_CHECKING:
    from playwright.async_api import Page


def test_every_request_and_download_of_the_pages_says_its_namespace() -> None:
    for file in (Path(__file__).parents[2] / "web/src").rglob("*.ts*"):
        for line in file.read_text().splitlines():
            if re.search(r"\bfetch\(|masters\.base( \+|\})|history\.(push|replace)State", line):
                assert "inNamespace(" in line, f"{file.name}: {line.strip()}"


@pytest.mark.cluster
@pytest.mark.timeout(420)
async def test_pages_show_the_namespace_that_was_chosen(cluster: Cluster, page: Page) -> None:
    await cluster.client.submit_dag("invoices", [TitanJob("a", command="true")])
    await page.goto(f"{base(cluster)}/runs")
    await shown(page, "main", "invoices")
    assert await page.get_by_label("Namespace").count() == 0

    async with AsyncClient(cluster.addresses, namespace="research") as research:
        run = await research.submit_dag("training", [TitanJob("fit", command="echo $((6 * 7))th")])
        await run.wait(30)
    await page.reload()
    await page.get_by_label("Namespace").select_option("research")
    await shown(page, "main", "training")
    assert "invoices" not in await page.locator("main").inner_text()
    await page.locator(f'main a[href="/runs/{run}?namespace=research"]').first.click()
    await page.goto(f"{page.url}&job=fit")  # as whoever is sent the address
    await shown(page, "main", "42th")
    for route in (
        "jobs/fit/log/times?",
        "log/search?text=42&",
        "notes?",
        f"comparison?base={run}&",
    ):
        for namespace, status in (("research", 200), ("default", 404)):
            answer = await page.request.get(
                f"{base(cluster)}/api/v1/runs/{run}/{route}namespace={namespace}"
            )
            assert answer.status == status, (route, namespace)
            assert status == 404 or not re.search("there is no|not found", await answer.text())
    await page.get_by_label("Namespace").select_option("default")
    await shown(page, "main", "invoices")
