"""The floor of durable values: the same bytes over TLS into three synced files, without an orchestrator.

Two threads, like two slots, make the values of a shape and send each large one to three processes. Each
of those appends it to a file, syncs that, and answers. Nothing is hashed, and consumers take their
arguments from memory.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import pickle
import socket
import ssl
import sys
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Any

from bench import program
from bench.titan.work import shapes
from chaos.launcher import Issuer

COPIES = 3
SLOTS = 2
_HOST = "127.0.0.1"
_LENGTH_BYTES = 8
_STORED = b"."


def _serve(listener: socket.socket, certificate: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    while True:
        link = context.wrap_socket(listener.accept()[0], server_side=True)
        threading.Thread(target=_store, args=(link,), daemon=True).start()


def _store(link: ssl.SSLSocket) -> None:
    with link, link.makefile("rb") as source, TemporaryFile(buffering=0) as file:
        while length := source.read(_LENGTH_BYTES):
            file.write(source.read(int.from_bytes(length)))
            os.fsync(file.fileno())
            link.sendall(_STORED)


@contextlib.contextmanager
def _stores(certificate: str) -> Iterator[list[int]]:
    """Start the processes, and give their ports."""
    with contextlib.ExitStack() as stack:
        ports = []
        for _ in range(COPIES):
            listener = stack.enter_context(socket.create_server((_HOST, 0)))
            process = multiprocessing.get_context("fork").Process(
                target=_serve, args=(listener, certificate)
            )
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
            ports.append(listener.getsockname()[1])
        yield ports


class _Slot(threading.local):
    """Makes calls. Each thread has connections of its own."""

    def __init__(self, ports: list[int], context: ssl.SSLContext) -> None:
        self._links = []
        for port in ports:
            plain = socket.create_connection((_HOST, port))
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._links.append(context.wrap_socket(plain, server_hostname=_HOST))

    def call(self, name: str, argument: Any) -> Any:
        if isinstance(argument, bytes):
            self._keep([memoryview(argument)])
        result = getattr(shapes, name)(
            argument.result() if isinstance(argument, Future) else argument
        )
        if not isinstance(result, int):
            buffers: list[pickle.PickleBuffer] = []
            head = pickle.dumps(result, protocol=5, buffer_callback=buffers.append)
            self._keep([memoryview(head), *(one.raw() for one in buffers)])
        return result

    def _keep(self, pieces: list[memoryview]) -> None:
        for link in self._links:
            link.sendall(sum(map(len, pieces)).to_bytes(_LENGTH_BYTES))
            for piece in pieces:
                link.sendall(piece)
        for link in self._links:
            assert link.recv(1) == _STORED


def measure(sizes: Mapping[str, Any]) -> program.Figures:
    with TemporaryDirectory() as folder:
        certificate, roots = Issuer(Path(folder)).files("master", "floor")
        with _stores(certificate) as ports, ThreadPoolExecutor(SLOTS) as threads:
            slot = _Slot(ports, ssl.create_default_context(cafile=roots))
            system = shapes.System(
                lambda name, argument: threads.submit(slot.call, name, argument),
                lambda futures: [one.result() for one in futures],
            )
            return shapes.figures(system, sizes, cpu_s=program.family_cpu_s)


if __name__ == "__main__":
    program.main({"shapes": measure}, versions=lambda: {"python": sys.version.split()[0]})
