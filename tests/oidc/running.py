"""The provider of `provider.js` as a process, and people who sign in at its pages."""

from __future__ import annotations

import asyncio
import re
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final
from urllib.parse import urljoin

import aiohttp

FOLDER: Final = Path(__file__).parent
CLIENT: Final = "titan"
SECRET: Final = "a secret + sign: 100 %"


def why_not() -> str:
    """Why there can be no provider here; "" when there can."""
    if shutil.which("node") is None:
        return "there is no node: apt-get install nodejs npm"
    if not (FOLDER / "node_modules").exists():
        return "the provider is not installed: npm ci --prefix tests/oidc"
    return ""


@asynccontextmanager
async def provider(port: int, *redirects: str) -> AsyncIterator[str]:
    """Its issuer."""
    process = await asyncio.create_subprocess_exec(
        "node", str(FOLDER / "provider.js"), str(port), *redirects,
        stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL,
    )  # fmt: skip
    assert process.stdout is not None
    try:
        async with asyncio.timeout(90):  # Node reads hundreds of files, maybe from a busy disk.
            assert (await process.stdout.readline()).strip() == b"ready"
        yield f"http://127.0.0.1:{port}"
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def walk(browser: aiohttp.ClientSession, url: str, *, who: str) -> tuple[str, str]:
    """Open a page, send each form that comes up, as `who` where one asks for that, until there is none.

    Answers the address of the last page, and its text.
    """
    answer = await browser.get(url)
    for _ in range(8):
        text = await answer.text()
        form = re.search(r"<form[^>]*>", text)
        if form is None or answer.status >= 400:
            return str(answer.url), text
        action = re.search(r'action="([^"]*)"', form[0])
        fields = dict(re.findall(r'<input type="hidden" name="([^"]+)" value="([^"]*)"', text))
        if 'name="who"' in text:
            fields["who"] = who
        target = urljoin(str(answer.url), action[1] if action else "")
        answer = await browser.post(target, data=fields)
    raise AssertionError(f"forms without end at {answer.url}")
