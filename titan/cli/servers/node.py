"""`titan node`, or `titan master`: one master in this process, and with `--peers` a worker beside it."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from titan.cli import output
from titan.cli.log_output import LogOutput
from titan.cli.options import all_of, duration_ms, lifeline_option, log_options, own_files_options
from titan.cli.paths import EXISTING_FILE
from titan.cli.servers import founders, process, systemd_notify
from titan.cli.servers.token_option import token_option
from titan.config import (
    DEFAULT_HTTP,
    DEFAULT_LISTEN,
    HTTP_PORT,
    LOOPBACK,
    join_address,
    split_address,
    split_addresses,
    with_port,
)
from titan.errors import UserError

if TYPE_CHECKING:
    from titan.master.process.config import MasterConfig

_OF_WORKER: Final = {
    "--slots": "N",
    "--tag": "TAG",
    "--resource": "NAME=N",
    "--run-as": "USER",
    "--publish-host": "IP",
    "--publish-ports": "A-B",
}


class _InMilliseconds(click.Option):
    """An option for a duration, whose environment variable is a number of milliseconds."""

    def value_from_envvar(self, ctx: click.Context) -> str | None:
        """Return the variable's value with its unit."""
        text = self.resolve_envvar_value(ctx)
        return f"{text}ms" if text and text.replace(".", "", 1).strip().isdecimal() else text


@click.command()
@click.option("--listen", metavar="H:P",
              help="Listen address for masters, workers and clients.  "
              f"[default: this machine's entry in --peers, or {DEFAULT_LISTEN}]")  # fmt: skip
@click.option("--http", metavar="H:P",
              help="Listen address for the REST API, dashboard and Prometheus metrics; empty "
              f"to disable.  [default: {DEFAULT_HTTP}; with secure --peers, this node's host]")  # fmt: skip
@click.option("--bind", default="", metavar="HOST",
              help="Bind both ports to this address, such as 0.0.0.0. Others still connect to "
              "--listen and --http.")  # fmt: skip
@click.option("--public-url", default="", metavar="URL",
              help="External URL of the dashboard behind a reverse proxy, such as "
              "https://titan.example.org.")  # fmt: skip
@click.option("--trusted-proxy", "trusted_proxies", multiple=True, metavar="ADDRESS",
              help="Address or network of a reverse proxy whose forwarding headers are "
              "trusted; may be repeated.")  # fmt: skip
@click.option("--peers", default="", metavar="H:P,…",
              help="The first machines of a new cluster; use the same list on each. Omit for a "
              "single master.")  # fmt: skip
@click.option("--no-jobs", is_flag=True, help="With secure --peers, start no worker.")
@all_of([click.option(name, multiple=True, metavar=value, type=int if value == "N" else str,
                      help="As for `titan worker`.")
         for name, value in _OF_WORKER.items()])  # fmt: skip
@click.option("--join", default="", metavar="H:P,…",
              help="Join a running cluster through these masters, instead of using --peers. A "
              "secure cluster also requires --token.")  # fmt: skip
@click.option("--join-secret", default="", metavar="NAME",
              help="In a Kubernetes Pod: form a secure cluster with --peers, and keep its join "
              "tokens in this Secret instead of printing them.")  # fmt: skip
@click.option("--data", metavar="DIR",
              help="Data directory for the Raft log and stored files. With --peers, it defaults to "
              "a folder in ~/.local/share/titan-nodes.  [required without --peers]",
              type=click.Path(file_okay=False, path_type=Path))  # fmt: skip
@token_option("Join token for a secure cluster.")
@click.option(
    "--tls",
    is_flag=True,
    help="Enable mutual TLS (mTLS) and authentication, even on loopback addresses.",
)
@click.option("--insecure", is_flag=True,
              help="Disable TLS and authentication: anyone who can reach the ports has full "
              "access. With --tls, accept both kinds of connection.")  # fmt: skip
@click.option("--allow-user", "allowed_users", multiple=True, metavar="USER",
              help="On loopback without TLS, give this Unix user full access, beside the "
              "master's own user and root; may be repeated.")  # fmt: skip
@click.option("--tls-name", "tls_names", multiple=True, metavar="HOST",
              help="Another name or IP address for this master's certificate, such as that of a "
              "load balancer; may be repeated.")  # fmt: skip
@own_files_options()
@click.option("--http-cert", type=EXISTING_FILE, metavar="FILE",
              help="A browser-trusted TLS certificate, used only on the HTTP port.")  # fmt: skip
@click.option("--http-key", type=EXISTING_FILE, metavar="FILE",
              help="Private key for --http-cert.")  # fmt: skip
@click.option("--hold-version", is_flag=True,
              help="Keep the current cluster version during an upgrade to allow a rollback.")  # fmt: skip
@click.option("--rtt-budget", "rtt_budget_ms", metavar="DURATION",
              cls=_InMilliseconds, envvar="TITAN_RTT_BUDGET_MS",
              callback=duration_ms(min_ms=1, max_ms=5000),
              help="Network round-trip budget. Failover starts when the leader is silent for "
              "10 to 20 times this long. Distant masters raise it to their round-trip time, up to "
              "100ms. Use the same value on every master, and raise it for large clusters.  "
              "[default: $TITAN_RTT_BUDGET_MS, or 15ms]")  # fmt: skip
@click.option("--alone", is_flag=True, hidden=True)  # `titan install` starts the other programs
@click.option("--temporary", is_flag=True, hidden=True)
@log_options()
@lifeline_option()
def node(
    *,
    listen: str | None,
    http: str | None,
    bind: str,
    public_url: str,
    trusted_proxies: tuple[str, ...],
    peers: str,
    no_jobs: bool,
    join: str,
    join_secret: str,
    data: Path | None,
    token: str,
    tls: bool,
    insecure: bool,
    allowed_users: tuple[str, ...],
    tls_names: tuple[str, ...],
    tls_cert: Path | None,
    tls_key: Path | None,
    tls_ca: Path | None,
    http_cert: Path | None,
    http_key: Path | None,
    hold_version: bool,
    rtt_budget_ms: int | None,
    alone: bool,
    temporary: bool,
    log: LogOutput,
    die_with_parent: int,
    **of_worker: tuple[str | int, ...],
) -> None:
    """Start a master, as in `titan node --peers a,b,c`.

    For high availability, run three or five masters: failover is automatic while a quorum is up.
    SIGTERM or Ctrl-C stops the master cleanly.

    With --peers, the first machine creates a secure cluster, and prints the line for the others.
    Each also runs jobs, and logs in whoever started it. With --insecure or on loopback, --peers
    starts only masters, without a token. Ports are optional.

    \b
    Examples:
      titan node --peers a,b,c
      titan node --peers a,b,c --token TOKEN
      titan node --peers 127.0.0.1:9090,127.0.0.1:9091,127.0.0.1:9092
      titan master --listen 10.0.0.1:9090 --data /var/lib/titan-node
      titan master --listen 10.0.0.2:9090 --data /var/lib/titan-node \\
          --join 10.0.0.1:9090 --token TOKEN
    """
    from msgspec.structs import replace

    from titan.master.peers.identity import keep_joining
    from titan.master.process.config import MasterConfig
    from titan.security.own_files import given

    members, is_found = split_addresses(peers), listen is None and bool(peers)
    if listen is None and members:
        listen = founders.own_address(members, has_data=data is not None, say=_say)
    listen = DEFAULT_LISTEN if listen is None else with_port(listen)
    if data is None and not members:
        context = click.get_current_context()
        raise click.MissingParameter(ctx=context, param_hint="'--data'", param_type="option")
    config = MasterConfig(
        listen=listen, http=with_port(http, port=HTTP_PORT) if http else "", peers=members,
        join=split_addresses(join), data_dir=data or founders.data_of(listen),
        insecure=insecure, token=token, tls=tls,
        is_supervised=bool(die_with_parent), own_files=given(tls_cert, tls_key, tls_ca),
        pages_files=tuple(filter(None, (http_cert, http_key))),
        public_url=public_url, trusted_proxies=trusted_proxies,
        bind=bind, tls_names=tls_names, join_secret=join_secret,
        holds_version=hold_version, rtt_budget_ms=rtt_budget_ms or 0,
        is_temporary=temporary, allowed_users=allowed_users,
    )  # fmt: skip
    if http is None:
        config = replace(config, http=_default_http(config, is_found=is_found))
    config.check()
    if is_found and len(members) > 1 and not (bind or config.is_node):
        founders.check_reachable(listen)
    if config.is_node and data is None:
        founders.check_no_other_node(listen, peers=members)
    options = worker_options(of_worker)
    has_jobs = config.is_node and not no_jobs and click.get_current_context().command is node
    if options and not has_jobs:
        raise UserError(
            f"{options[0]} is for a node that runs jobs, which needs secure --peers",
            hint="give it to `titan worker`",
        )
    keep_joining(config)  # now, because loading the rest of the master takes a while
    log.set_up()
    process.die_with_parent(die_with_parent)

    from titan.master.app import run_master

    async def service(stop: process.Stop) -> None:
        if config.is_node and not alone:
            await _run_node(config, options=options if has_jobs else None, stop=stop)
        else:
            await run_master(config, stop=stop, ready=_say)

    process.serve(service)


def worker_options(given: Mapping[str, Any]) -> list[str]:
    """Return those of a node's options that go to its worker, which checks their values."""
    values = {name: given[name.removeprefix("--").replace("-", "_")] for name in _OF_WORKER}
    return [word for name, texts in values.items() for text in texts for word in (name, str(text))]


def _default_http(config: MasterConfig, *, is_found: bool) -> str:
    """A secure node serves HTTP to other machines too. Other masters keep it on loopback."""
    if config.listen not in config.peers or not (is_found or config.is_node):
        return DEFAULT_HTTP
    host = split_address(config.listen)[0] if config.is_node else LOOPBACK
    return join_address(host, founders.http_port_of(config.listen, peers=config.peers))


async def _run_node(config: MasterConfig, *, options: list[str] | None, stop: process.Stop) -> None:
    """Run the master with its companions. `options` are the worker's, or None for no worker."""
    from titan.cli.servers import companions, own_master
    from titan.master.app import run_master

    data, peers, has_drained = config.data_dir.absolute(), config.peers, asyncio.Event()

    async def work() -> None:
        """The worker leaves first, so that the ends of its jobs reach the masters."""
        try:
            if options is not None:
                await companions.run_worker(data, peers=peers, options=options, stop=stop)
            await stop.wait()
        finally:
            has_drained.set()

    if own_master.identity_in(data) is None:
        own_master.select_for_starter(peers)
    async with companions.logging_in(data, peers=peers):
        working = asyncio.create_task(work(), name="worker")
        try:
            await run_master(config, stop=has_drained, ready=_say)
        finally:
            stop.set()
            await working


master = copy.copy(node)  # Its own object, so that usage lines have the name that was typed.
master.name = "master"
master.help = "Start a master; `titan node` without jobs.\n" + (node.help or "").partition("\n")[2]


def _say(line: str) -> None:
    """What people read. The first line says that it serves or waits, so systemd need not wait."""
    output.say(line)
    systemd_notify.tell(READY="1", STATUS=line.partition("\n")[0])
