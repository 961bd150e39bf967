"""A server outside Titan that takes the shop's payments and mail, and the cluster's alerts."""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


@dataclass
class Entry:
    """One request of a task."""

    task: str
    key: str  # of the call
    step: int = 0  # counts from 1 in a task with steps
    attempt: int = 0  # grows with every attempt in the cluster
    inputs: list[int] = field(default_factory=list)
    process: str = ""
    pid: int = 0
    secrets: dict[str, str] = field(default_factory=dict)  # those that the process could see
    release: int = 0  # of the shop's code
    receipt: int = 0  # the ledger's answer, or 0 if it has refused


class Ledger(ThreadingHTTPServer):
    """An incident replaces `refuses` to make requests fail. It may also block, to hold a task."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.entries: list[Entry] = []
        self.alerts: list[dict[str, Any]] = []
        self.refuses: Callable[[Entry], bool] = lambda _: False
        self._lock = threading.Lock()
        threading.Thread(target=self.serve_forever, name="ledger", daemon=True).start()

    def record(self, entry: Entry) -> int:
        with self._lock:
            self.entries.append(entry)
            number = len(self.entries)
        entry.receipt = 0 if self.refuses(entry) else number
        return entry.receipt

    def of(self, key: str) -> list[Entry]:
        return [entry for entry in self.entries if entry.key == key]

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: Ledger

    def do_POST(self) -> None:
        with contextlib.suppress(ConnectionError, json.JSONDecodeError):  # The sender was killed.
            body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))))
            receipt = 0
            if self.path == "/alerts":
                self.server.alerts += body.get("messages") or [body]
            else:
                receipt = self.server.record(Entry(**body))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"%d" % receipt)

    def log_message(self, *_: Any) -> None:
        pass
