"""The dashboards of `site.py`. They have their own process, because threads would slow the leader's loop.

The standard input has the arguments of `open_tabs` as JSON.
"""

from __future__ import annotations

import contextlib
import json
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from http.client import HTTPSConnection


def open_tabs(
    *, address: str, roots: str, token: str, paths: list[str], tabs: int, rounds: int
) -> None:
    """Let each tab request the paths every three seconds."""
    tls = ssl.create_default_context(cafile=roots)

    def browse(delay_s: float) -> None:
        time.sleep(delay_s)
        with contextlib.closing(HTTPSConnection(address, context=tls, timeout=300)) as tab:
            for number in range(rounds):
                time.sleep(3 if number else 0)
                for path in paths:
                    tab.request("GET", path, headers={"Authorization": f"Bearer {token}"})
                    answer = tab.getresponse()
                    body = answer.read()
                    assert answer.status == HTTPStatus.OK, (path, body)

    with ThreadPoolExecutor(tabs) as threads:
        list(threads.map(browse, (tab / tabs for tab in range(tabs))))


if __name__ == "__main__":
    open_tabs(**json.load(sys.stdin))
