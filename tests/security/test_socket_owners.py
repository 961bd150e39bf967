"""The kernel's answer to who holds the other end of a loopback connection, and what is done with it."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator
from types import SimpleNamespace
from unittest import mock

import psutil
import pytest

from titan.errors import AccessDenied
from titan.master.access import local_users
from titan.security.keyring import Keyring
from titan.wire import socket_owners
from titan.wire.cluster_owners import check_owner
from titan.wire.socket_owners import UNKNOWN, caller_of, listener_of

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can run jobs as somebody else")
LISTENER, CALLER = 61_001, 61_002


def socket_of(uid: int, host: str) -> socket.socket:
    os.seteuid(uid)
    try:
        return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    finally:
        os.seteuid(0)


@contextlib.contextmanager
def dialled(
    host: str = "127.0.0.1", *, to: str = "127.0.0.1", uid: int = CALLER
) -> Iterator[tuple[socket.socket, socket.socket]]:
    with socket_of(LISTENER, host) as listener, socket_of(uid, to) as caller:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        listener.bind((host, 0))
        listener.listen()
        caller.connect((to, listener.getsockname()[1]))
        yield listener, caller


def ends(link: socket.socket) -> dict[str, tuple]:
    return {"ours": link.getsockname(), "theirs": link.getpeername()}


@pytest.mark.parametrize(
    ("host", "to"),
    [("127.0.0.1", "127.0.0.1"), ("127.0.0.2", "::ffff:127.0.0.2"), ("::1", "::1")],
)
def test_each_end_learns_the_user_of_the_other(host, to):
    with dialled(host, to=to) as (listener, caller):
        assert listener_of(**ends(caller)) == LISTENER, "before it is accepted"
        with listener.accept()[0] as accepted:
            assert caller_of(**ends(accepted)) == CALLER
            listener.close()
            assert listener_of(**ends(caller)) == os.fstat(accepted.fileno()).st_uid


def test_a_caller_that_has_closed_its_socket_is_not_taken_for_root():
    with dialled() as (listener, caller), listener.accept()[0] as accepted:
        addresses = ends(accepted)
        caller.close()
        assert caller_of(**addresses) == UNKNOWN


def test_users_outside_a_user_namespace_are_unknown(monkeypatch):
    monkeypatch.setattr(socket_owners, "_unmapped_uid", lambda: CALLER)
    with dialled() as (listener, _), listener.accept()[0] as accepted:
        assert caller_of(**ends(accepted)) == UNKNOWN


@pytest.mark.parametrize("has_proc", [True, False])
def test_a_master_that_has_just_ended_is_not_called_another_users(has_proc, monkeypatch):
    monkeypatch.setattr(socket_owners, "HAS_PROC", has_proc)
    with dialled() as (listener, caller):
        listener.accept()[0].close()
        listener.close()
        check_owner("127.0.0.1:1", link=caller)


@pytest.mark.parametrize("sees_all", [True, False])
def test_without_linux_the_process_that_holds_the_socket_is_found(sees_all, monkeypatch):
    if not sees_all:
        monkeypatch.setattr(psutil, "net_connections", mock.Mock(side_effect=psutil.AccessDenied))
        monkeypatch.setattr(psutil, "pids", lambda: [os.getpid(), os.getppid()])
    monkeypatch.setattr(socket_owners, "HAS_PROC", False)
    with dialled() as (listener, caller):
        assert listener_of(**ends(caller)) == os.geteuid()
        with listener.accept()[0] as accepted:
            addresses = ends(accepted)
            assert caller_of(**addresses) == os.geteuid()
            caller.close()
            assert caller_of(**addresses) == UNKNOWN


def test_a_job_user_needs_a_key(tmp_path):
    users = local_users.LocalUsers((), keyring=Keyring(tmp_path), shared_key=None)
    with dialled(uid=0x7800_0000) as (listener, _), listener.accept()[0] as accepted:
        facts = {"sockname": accepted.getsockname(), "peername": accepted.getpeername()}
        with pytest.raises(AccessDenied):
            users.check(SimpleNamespace(get_extra_info=facts.get))
