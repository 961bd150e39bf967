"""The life of one master: what is opened, in which order, and how it is taken down again.

Everything is owned by one `AsyncExitStack`, so that whatever was opened is closed in reverse order,
also when a later step fails. The side tasks are watched: one that dies takes the process with it.
"""

from __future__ import annotations

import asyncio
import errno
import importlib
import logging
import os
import socket
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AsyncExitStack
from typing import Any, Final, TypeVar

from titan.config import split_address
from titan.errors import UserError
from titan.master.installer.served import EVERYWHERE
from titan.master.membership.members import hand_over
from titan.master.membership.runtime import Runtime
from titan.master.peers import original
from titan.master.peers.identity import keep_joining, save_identity
from titan.master.process.config import MasterConfig
from titan.master.process.gc_tuning import LONE_PAUSE_MAX_S, keep_garbage_small
from titan.master.process.public_url import PublicUrl
from titan.master.process.slices import next_turn, share_turns
from titan.master.providers.local import LocalProvider, end_launched
from titan.master.providers.strays import Strays
from titan.master.state import secure_start
from titan.master.wiring import Master
from titan.providers import ProviderContext
from titan.security.install_line import install_line
from titan.wire.room import make_room

log = logging.getLogger(__name__)
T = TypeVar("T")
_HTTP_SERVER: Final = "titan.master.http.server"
LEAVE_TIMEOUT_S: Final = 1.0  # for handing over; a supervisor's patience is longer


async def run_master(
    config: MasterConfig,
    *,
    stop: asyncio.Event,
    ready: Callable[[str], None] | None = None,
    runtime: Runtime | None = None,
) -> None:
    """Run one master until `stop` is set. `ready` is told once it serves, or what it waits for.

    Raises `UserError` for what the caller can mend and `Fatal` when the data must not be used.
    """
    config.check()
    config = keep_joining(config)
    make_room()
    resolved: MasterConfig | None = config
    if config.join_secret:
        from titan.master.duties.join_secret import resolve

        resolved = await resolve(config, stop=stop)
    elif config.is_node:
        from titan.master.membership import forming

        resolved = await forming.resolve(config, stop=stop, say=ready or log.warning)
    if resolved is None:
        return
    config = resolved
    if config.http and not config.is_temporary:
        importlib.import_module(_HTTP_SERVER)  # now: later it would stall the member of a cluster
    async with AsyncExitStack() as stack:
        master = Master(config, runtime)
        tasks = [
            asyncio.create_task(work, name=name)
            for name, work in (await _open(master, stack)).items()
        ]
        stack.push_async_callback(_cancel, tasks)
        if ready is not None:
            http = f", {_dashboard(master)}" if config.http else ""
            ready(f"master {config.listen} serves{http}")
            inviting = asyncio.create_task(_invite(master, ready), name="invitations")
            stack.push_async_callback(_cancel, [inviting])
        stopping = asyncio.create_task(stop.wait(), name="stop")
        stack.push_async_callback(_cancel, [stopping])
        done, _ = await asyncio.wait({stopping, *tasks}, return_when=asyncio.FIRST_COMPLETED)
        if stopping in done:
            await _leave(master)
        for task in done - {stopping}:
            task.result()  # a side task never ends by itself: this raises what killed it


async def _open(master: Master, stack: AsyncExitStack) -> dict[str, Coroutine[Any, Any, None]]:
    """Open everything; answers the side tasks, by name, that must run as long as the master does."""
    config, member = master.config, master.member
    security, connections = master.security, master.connections
    share_turns()
    if member.identity.original:
        await original.check_it_is_gone(member.identity)
        member.identity.original = ()
    # 1. The port first: a second master on the same address fails before it touches the log.
    #    Who calls already is told to wait.
    if security is not None:
        await security.prepare()
    listener = await _bound(connections.listen(config.bound(config.listen)), config.listen)
    stack.callback(listener.close)
    save_identity(config.data_dir, member.identity)
    if split_address(config.listen)[0] in EVERYWHERE:
        log.warning(
            "other machines cannot reach this master at %s: to add remote workers or "
            "masters, set --listen to this machine's network address",
            config.listen,
        )
    # 2. The log: snapshot and journal are loaded and checked before anything is answered.
    if master.status.is_real:
        master.traces.set_up(os.environ)
    await master.raft.open()
    stack.push_async_callback(master.raft.close)
    if security is None and not config.insecure:
        secure_start.guard(
            master.replica,
            config,
            has_peers=lambda: connections.is_open and bool(member.others()),
            started_ms=master.runtime.now_ms(),
        )
    member.learn_cluster_id()
    connections.is_open = True
    serve_http = await _bound(_open_http(master, stack), config.http) if config.http else None
    # 3. The ways to the other masters.
    stack.callback(member.peers.close)
    stack.push_async_callback(master.providers.close)
    stack.callback(master.blobs.objects.transfers.close)
    stack.callback(master.blobs.verification.close)
    stack.push_async_callback(master.history.close)
    tasks = {
        "leadership": master.leadership.run(),
        "confirmation": master.forwarding.run(),
        "blobs": master.blobs.run(),
        "scrub": master.blobs.scrub.run(),
        "history": master.history.run(),
        "storage": master.storage.run(),
        "lag": member.lag.run(),
        "keys": master.keys.run(),
        "time": master.clock.run(follows=lambda: not master.leads() and member.is_current()),
    }
    if security is not None:
        tasks["security"] = security.run()
    if serve_http is not None:
        tasks["http"] = serve_http()
        tasks["pulse"] = master.reads.pulse.run()
    if config.join:
        tasks["join"] = member.join()
    if master.status.is_real:  # the collector belongs to the process
        local = LocalProvider(ProviderContext(data_dir=config.data_dir))
        tasks["strays"] = Strays(local, master.raft, master.replica).run()
        tasks["garbage"] = keep_garbage_small(
            pause_max_s=lambda: _pause_max_s(master),
            is_follower=lambda: not master.leads(),
            next_turn=next_turn,
            measures_first=not config.is_temporary,
        )
    return tasks


async def _open_http(
    master: Master, stack: AsyncExitStack
) -> Callable[[], Coroutine[Any, Any, None]]:
    """Bind the HTTP port; answers the server's side task. Raises `OSError`."""
    config = master.config
    if config.is_temporary:
        bound = stack.enter_context(socket.create_server(split_address(config.bound(config.http))))
        return lambda: _serve_on_demand(master, bound)
    http = master.make_http()
    master.status.http_address = await http.open()
    stack.push_async_callback(http.close)
    return http.run


async def _serve_on_demand(master: Master, bound: socket.socket) -> None:
    """Loading the server is a third of a master's start, and few temporary clusters get a request."""
    loop, asked = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(bound.fileno(), asked.set)
    try:
        await asked.wait()
    finally:
        loop.remove_reader(bound.fileno())
    await asyncio.to_thread(importlib.import_module, _HTTP_SERVER)
    http = master.make_http()
    try:
        await http.open(bound)
        await http.run()
    finally:
        await http.close()


def _pause_max_s(master: Master) -> float:
    """How long the master may stand still without an election or a lost connection."""
    if not master.member.others():
        return LONE_PAUSE_MAX_S
    return master.member.election_min_s / 2


async def _bound(opening: Coroutine[Any, Any, T], address: str) -> T:
    try:
        return await opening
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise UserError(
                f"{address} is in use by another process",
                hint="stop it, or choose another port",
            ) from None
        raise UserError(f"cannot listen on {address}: {error.strerror}") from None


async def _leave(master: Master) -> None:
    """Before it stops: the leadership goes to another master, so that nobody waits for an election."""
    leader = await hand_over(master.raft, timeout_s=LEAVE_TIMEOUT_S)
    if leader:
        log.info("transferred leadership to %s", leader)
    if master.config.is_supervised:
        await asyncio.to_thread(end_launched, master.config.data_dir)


def _dashboard(master: Master) -> str:
    """Its address, for people."""
    own = master.status.own_url()
    public = PublicUrl.parse(master.config.public_url)
    return f"{own}, behind a proxy {public}" if public.origin else own


async def _invite(master: Master, ready: Callable[[str], None]) -> None:
    """Print the commands by which others join a cluster that this master has just founded."""
    if url := await master.installer.url():
        log.info("to install this release on another machine: %s", install_line(url))
    while master.security is not None:
        ready("\n".join(await master.security.invited(url, dashboard=master.status.dashboard)))


async def _cancel(tasks: Sequence[asyncio.Task[Any]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
