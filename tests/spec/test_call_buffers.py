"""A shared argument is reused only if every byte is equal."""

import concurrent.futures
import ctypes
import os
import random
import threading
from types import SimpleNamespace

import pytest

from titan.common import byte_comparison
from titan.spec.call_buffers import Buffers


@pytest.mark.parametrize("how", ["threads", "read-only", "no threads"])
def test_a_change_of_any_byte_is_noticed(monkeypatch, how):
    def refuse(*_):
        raise RuntimeError("cannot schedule new futures after interpreter shutdown")

    monkeypatch.setattr(byte_comparison, "_COMPARE_THREAD_BYTES_MIN", 10)
    monkeypatch.setattr(byte_comparison, "_COMPARE_RANGE_BYTES", 7)
    monkeypatch.setattr(os, "cpu_count", lambda: 3)
    if how == "no threads":
        monkeypatch.setattr(concurrent.futures.ThreadPoolExecutor, "submit", refuse)
    kind = bytes if how == "read-only" else bytearray
    pieces = [kind(random.Random(size).randbytes(size)) for size in (3, 103, 29)]
    content, data = Buffers(*pieces), b"".join(pieces)
    assert content.equals(data)
    assert not content.equals(data[:-1])
    assert not content.equals(data + b"\0")
    for at in range(len(data)):
        assert not content.equals(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]), at


@pytest.mark.parametrize("finder", ["nobody", "caller", "other"])
def test_two_threads_compare_at_once_and_either_can_find_a_change(monkeypatch, finder):
    both, caller = threading.Barrier(2), threading.current_thread()

    def memcmp(*_):
        both.wait(30)
        return finder == ("caller" if threading.current_thread() is caller else "other")

    monkeypatch.setattr(byte_comparison, "_COMPARE_THREAD_BYTES_MIN", 10)
    monkeypatch.setattr(byte_comparison, "_COMPARE_RANGE_BYTES", 10)
    monkeypatch.setattr(os, "cpu_count", lambda: 2)
    monkeypatch.setattr(ctypes, "CDLL", lambda _: SimpleNamespace(memcmp=memcmp))
    assert Buffers(bytearray(20)).equals(bytes(20)) is (finder == "nobody")
