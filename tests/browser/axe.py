"""Accessibility of a page as axe-core sees it: names, roles, structure and contrast."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.sizes import LONG

if TYPE_CHECKING:
    from playwright.async_api import Page

# Contrast is most of axe's work. Text that has the color, size and backdrop of text that has passed in
# this document passes too. A positioned ancestor may lie over anything, so it is part of the backdrop.
_EACH_LOOK_ONCE = """() => {
  const rule = axe._audit.rules.find(one => one.id === "color-contrast");
  const check = axe._audit.checks["color-contrast"];
  const {matches} = rule, {evaluate} = check, passed = new Set();
  const cached = (name, of) => node => {
    const known = axe._cache.get(name, () => new Map());  // axe empties it after each run
    if (!known.has(node)) known.set(node, of(node, getComputedStyle(node)));
    return known.get(node);
  };
  const backdrop = cached("backdrops", (node, style) => {
    const own = [style.backgroundColor, style.backgroundImage, style.opacity].join();
    return (node.parentElement ? backdrop(node.parentElement) : "")
      + (own === "rgba(0, 0, 0, 0),none,1" ? "" : own)
      + (["static", "relative"].includes(style.position) ? "" : node.getAttribute("class"));
  });
  const look = cached("looks", (node, style) =>
    [style.color, style.fontSize, style.fontWeight, backdrop(node)].join());
  rule.matches = function (node, ...rest) {
    return !passed.has(look(node)) && matches.call(this, node, ...rest);
  };
  check.evaluate = function (node, ...rest) {
    if (passed.has(look(node))) return true;
    let ratio;  // axe passes invisible text without measuring it
    const data = told => { ratio = told?.contrastRatio; this.data(told); };
    const verdict = evaluate.call({...this, data}, node, ...rest);
    if (verdict === true && ratio) passed.add(look(node));
    return verdict;
  };
}"""


async def findings(page: Page, *, with_menu: bool = False, repeats: str = "") -> list[str]:
    """What axe-core finds in the page as it is now: every rule in the light theme, contrast in both.

    The menu is the same on all pages, so only tests that change it ask for it. `repeats` selects
    elements to skip because they look like others on the page.
    """
    from axe_playwright_python.base import AXE_SCRIPT

    if not await page.evaluate("'axe' in window"):
        await page.evaluate(AXE_SCRIPT)
        if not LONG:
            await page.evaluate(_EACH_LOOK_ONCE)
    skipped = [each for each in ("" if with_menu else "#places", repeats) if each]
    await page.emulate_media(color_scheme="dark")
    dark = await _violations(page, skipped, runOnly=["color-contrast", "link-in-text-block"])
    await page.emulate_media(color_scheme="light")
    return [*await _violations(page, skipped), *(f"dark: {each}" for each in dark)]


async def _violations(page: Page, skipped: list[str], **options: list[str]) -> list[str]:
    rules = await page.evaluate(
        "async ([exclude, options]) => (await axe.run({exclude}, options)).violations",
        [skipped, {"resultTypes": ["violations"], "selectors": False, **options}],
    )
    return [
        f"{rule['id']} at {node['html'][:120]}: {node['failureSummary']}"
        for rule in rules
        for node in rule["nodes"]
    ]
