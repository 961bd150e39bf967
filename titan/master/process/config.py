"""Defines a master's settings, which are checked before anything is opened."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec

from titan.config import (
    ALL_INTERFACES,
    DEFAULT_HTTP,
    DEFAULT_LISTEN,
    is_ip,
    is_loopback,
    join_address,
    split_address,
)
from titan.errors import UserError
from titan.files.data_folders import CREDENTIALS
from titan.master.process.public_url import PublicUrl
from titan.master.process.trusted_proxies import TrustedProxies
from titan.security.keyring import holds_authority
from titan.security.own_files import OwnFiles


class MasterConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of one master. Addresses are "host:port"."""

    data_dir: Path
    listen: str = DEFAULT_LISTEN  # Raft, workers and clients; also its name among the peers
    http: str = DEFAULT_HTTP  # "" serves no HTTP
    bind: str = ""  # the host that both ports bind to, if not that of their addresses
    tls_names: tuple[str, ...] = ()  # more host names for this master's certificate
    join_secret: str = ""  # the Kubernetes Secret through which `peers` form a secure cluster
    public_url: str = ""  # where a proxy serves its pages: https://titan.example.org/below
    trusted_proxies: tuple[str, ...] = ()  # who may say for whom they ask: addresses and networks
    peers: tuple[str, ...] = ()  # who founds the cluster, this one included; none: a cluster of one
    join: tuple[str, ...] = ()  # masters of a cluster that this one asks to be let in
    insecure: bool = False  # admit everybody, also beyond this machine, without TLS
    allowed_users: tuple[str, ...] = ()  # Unix users that a local cluster admits beside its owner
    tls: bool = False  # a secure cluster on loopback, too
    token: str = ""  # by which this master joins a secure cluster
    offline_token: str = ""  # made beforehand; the cluster that this master creates accepts it
    own_files: OwnFiles | None = None  # certificates of one's own company for everything
    pages_files: tuple[Path, ...] = ()  # certificate and key for the pages alone
    rtt_budget_ms: int = 0  # 0: the default of titan.consensus
    snapshot_entries: int = 0  # a snapshot when the log is so long; 0: the same default
    holds_version: bool = (
        False  # keeps the cluster at its version, so that older masters can come back
    )
    is_supervised: bool = False  # part of `titan up`: the workers it has launched end with it
    is_temporary: bool = False  # the only master of one program's cluster: it must start quickly

    @property
    def founders(self) -> tuple[str, ...]:
        """Return the founding members, or none if this master joins an existing cluster."""
        if self.join:
            return ()
        return self.peers if self.peers and not self.is_node else (self.listen,)

    @property
    def is_node(self) -> bool:
        """Return whether `peers` form a secure cluster: see `titan/master/membership/forming.py`."""
        has_other_way = self.insecure or self.own_files or self.join_secret
        return bool(self.peers) and not has_other_way and self.uses_tls

    @property
    def others(self) -> tuple[str, ...]:
        return tuple(peer for peer in self.peers if peer != self.listen)

    def bind_host(self, address: str) -> str:
        """Return the host on which the socket for an advertised address listens.

        Other machines may resolve a node's name differently, as with Debian's /etc/hosts.
        """
        host = split_address(address)[0]
        is_name = not (is_ip(host) or is_loopback(host))
        return self.bind or (ALL_INTERFACES if is_name and self.is_node else host)

    def bound(self, address: str) -> str:
        """Return `bind_host` with the port."""
        return join_address(self.bind_host(address), split_address(address)[1])

    @property
    def uses_tls(self) -> bool:
        """Return whether TLS applies: it was requested, others can connect, or the cluster is secure."""
        if self.insecure:
            return self.tls
        if self.tls or self.token or self.own_files or (self.data_dir / CREDENTIALS).is_dir():
            return True
        if self.join_secret or (self.bind and not is_loopback(self.bind)):
            return True
        if holds_authority(self.data_dir):  # restored, and not started yet
            return True
        addresses = (self.listen, *self.others, *([self.http] if self.http else []))
        return not all(is_loopback(split_address(each)[0]) for each in addresses)

    @property
    def is_local(self) -> bool:
        """Return whether it admits callers by their Unix user."""
        return not (self.insecure or self.uses_tls)

    @property
    def is_lenient(self) -> bool:
        """Return whether TLS is optional for callers, as it is while an open cluster becomes secure."""
        return self.tls and self.insecure

    def check(self) -> None:
        """Raise `UserError` for settings that cannot work."""
        if split_address(self.listen)[1] == 0:
            raise UserError(
                f"{self.listen} has no port", hint="specify a fixed port so that others can connect"
            )
        TrustedProxies(self.trusted_proxies)
        public = PublicUrl.parse(self.public_url)
        if self.uses_tls and not self.is_lenient and public.origin.startswith("http:"):
            raise UserError(
                "a secure cluster requires sign-in, and browsers do not keep a secure session "
                f"for {self.public_url}",
                hint="configure the proxy to serve https://",
            )
        if self.uses_tls and split_address(self.listen)[0] in ("0.0.0.0", "::"):  # noqa: S104
            raise UserError(
                f"cannot advertise the wildcard address {self.listen}",
                hint="listen on the address that other machines connect to, such as 10.0.0.1:9090",
            )
        if self.pages_files and not (self.uses_tls and self.http and len(self.pages_files) == 2):
            raise UserError(
                "a custom HTTPS certificate requires a certificate file, a key file and a secure cluster",
                hint="--http-cert CERTIFICATE --http-key KEY, and --tls on a loopback address",
            )
        self._check_names()
        self._check_users()
        is_own = self.own_files is not None or self.is_lenient
        is_new = self.uses_tls and not is_own and not (self.data_dir / CREDENTIALS).is_dir()
        if is_new and self.join and not self.token:
            raise UserError(
                "joining needs a token",
                hint="create one on the cluster: titan tokens create master",
            )
        if self.peers and self.join:
            raise UserError(
                "--peers creates a cluster and --join joins an existing one",
                hint="use only one of them",
            )
        if self.peers and self.listen not in self.peers:
            raise UserError(
                f"--peers does not include this master's own address {self.listen}",
                hint=f"use the same list on every master, e.g. --peers {self.listen},…",
            )

    def _check_users(self) -> None:
        if self.allowed_users and not self.is_local:
            raise UserError("--allow-user applies only to loopback, without TLS or --insecure")
        if self.is_local and (self.public_url or self.trusted_proxies):
            raise UserError(
                "a local cluster admits only its owner, but a proxy would pass on anybody's requests",
                hint="add --tls to require sign-in, or --insecure if the proxy authenticates users",
            )

    def _check_names(self) -> None:
        if self.join_secret and (self.insecure or self.own_files or self.token or self.join):
            raise UserError(
                "--join-secret cannot be combined with --insecure, --tls-cert, --token or --join"
            )
        if self.tls_names and (self.own_files or not self.uses_tls):
            raise UserError("--tls-name requires a secure cluster with the built-in CA")
        for name in filter(None, (self.bind, *self.tls_names)):
            if not _is_host(name):
                raise UserError(f"{name!r} is not a host name or an IP address")


def _is_host(text: str) -> bool:
    return is_ip(text) or re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,252}", text) is not None
