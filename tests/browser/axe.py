"""Accessibility of a page as axe-core sees it: names, roles, structure and contrast."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from playwright.async_api import Page


async def findings(page: Page) -> list[str]:
    """What axe-core finds in the page as it is now: every rule in the light theme, contrast in both."""
    from axe_playwright_python.base import AXE_SCRIPT

    if not await page.evaluate("'axe' in window"):
        await page.evaluate(AXE_SCRIPT)
    await page.emulate_media(color_scheme="dark", reduced_motion="reduce")
    dark = await _violations(page, runOnly=["color-contrast", "link-in-text-block"])
    await page.emulate_media(color_scheme="light")
    return [*await _violations(page), *(f"dark: {each}" for each in dark)]


async def _violations(page: Page, **options: list[str]) -> list[str]:
    rules = await page.evaluate(
        "async options => (await axe.run(options)).violations",
        {"resultTypes": ["violations"], **options},
    )
    return [
        f"{rule['id']} at {node['html'][:120]}: {node['failureSummary']}"
        for rule in rules
        for node in rule["nodes"]
    ]
