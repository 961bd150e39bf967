"""`titan node`: one master in this process."""

from __future__ import annotations

import asyncio
from pathlib import Path

import click

from titan.cli import output, process, supervision
from titan.cli.log_output import LogOutput
from titan.cli.options import lifeline_option, log_options, own_files_options
from titan.cli.paths import EXISTING_FILE
from titan.config import DEFAULT_HTTP, DEFAULT_LISTEN, split_addresses


@click.command()
@click.option("--listen", default=DEFAULT_LISTEN, show_default=True, metavar="H:P",
              help="For masters, workers and clients.")  # fmt: skip
@click.option("--http", default=DEFAULT_HTTP, show_default=True, metavar="H:P",
              help="For HTTP; empty for none.")  # fmt: skip
@click.option("--public-url", default="", metavar="URL",
              help="Where a proxy serves its pages: https://titan.example.org.")  # fmt: skip
@click.option("--trusted-proxy", "trusted_proxies", multiple=True, metavar="ADDRESS",
              help="Who may say for whom it asks; also a network. Can be repeated.")  # fmt: skip
@click.option("--peers", default="", metavar="H:P,…",
              help="Who founds the cluster, the same on each; empty for a cluster of one.")  # fmt: skip
@click.option("--join", default="", metavar="H:P,…",
              help="Masters of a cluster that this one shall enter, instead of --peers.")  # fmt: skip
@click.option("--data", required=True, metavar="DIR", help="Where the log and the blobs are kept.",
              type=click.Path(file_okay=False, path_type=Path))  # fmt: skip
@click.option("--token", default="", metavar="TOKEN", envvar="TITAN_TOKEN",
              help="By which it joins a safe cluster.  [default: $TITAN_TOKEN]")  # fmt: skip
@click.option("--tls", is_flag=True, help="A safe cluster on this machine's own addresses, too.")
@click.option("--insecure", is_flag=True,
              help="No TLS: whoever reaches the ports may do everything. With --tls: both.")  # fmt: skip
@own_files_options()
@click.option("--http-cert", type=EXISTING_FILE, metavar="FILE",
              help="A certificate that browsers trust, for the pages alone.")  # fmt: skip
@click.option("--http-key", type=EXISTING_FILE, metavar="FILE",
              help="Its key.")  # fmt: skip
@click.option("--hold-version", is_flag=True,
              help="Keep the cluster at the version it has: older masters can come back.")  # fmt: skip
@click.option("--rtt-budget-ms", type=click.IntRange(1, 5000), metavar="MS", envvar="TITAN_RTT_BUDGET_MS",
              help="A leader that is silent for 10 to 20 times as long is replaced. The same on "
                   "each master.  [default: $TITAN_RTT_BUDGET_MS, or 15]")  # fmt: skip
@log_options()
@lifeline_option()
def node(
    *,
    listen: str,
    http: str,
    public_url: str,
    trusted_proxies: tuple[str, ...],
    peers: str,
    join: str,
    data: Path,
    token: str,
    tls: bool,
    insecure: bool,
    tls_cert: Path | None,
    tls_key: Path | None,
    tls_ca: Path | None,
    http_cert: Path | None,
    http_key: Path | None,
    hold_version: bool,
    rtt_budget_ms: int | None,
    log: LogOutput,
    die_with_parent: int,
) -> None:
    """Start one master. SIGTERM or Ctrl-C stops it cleanly.

    \b
    titan node --listen 10.0.0.1:9090 --http 10.0.0.1:9080 --data /var/lib/titan \\
               --peers 10.0.0.1:9090,10.0.0.2:9090,10.0.0.3:9090 --insecure
    """
    process.require_linux("titan node")
    from titan.master.config import MasterConfig
    from titan.security.own_files import given

    config = MasterConfig(
        listen=listen, http=http, peers=split_addresses(peers),
        join=split_addresses(join), data_dir=data, insecure=insecure, token=token, tls=tls,
        is_supervised=bool(die_with_parent), own_files=given(tls_cert, tls_key, tls_ca),
        pages_files=tuple(filter(None, (http_cert, http_key))),
        public_url=public_url, trusted_proxies=trusted_proxies,
        holds_version=hold_version, rtt_budget_ms=rtt_budget_ms or 0,
    )  # fmt: skip
    config.check()
    log.set_up()
    process.die_with_parent(die_with_parent)

    from titan.master.app import run_master

    async def service(stop: asyncio.Event) -> None:
        await run_master(config, stop=stop, ready=_say)

    process.serve(service)


def _say(line: str) -> None:
    """What people read; the first line is that it serves."""
    output.say(line)
    supervision.tell(READY="1", STATUS=line.partition("\n")[0])
