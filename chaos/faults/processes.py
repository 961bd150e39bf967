"""Kills and pauses of masters and workers."""

from __future__ import annotations

import asyncio
import contextlib
import shutil

import psutil

from chaos.control import Member
from chaos.faults.base import Injected, World

ROLL_TIMEOUT_S = 20.0
ORPHANS_TIMEOUT_S = 1.5  # shorter than the longest jobs of the traffic


async def kill_leader(world: World) -> Injected:
    """SIGKILL to the leader; it comes back."""
    return await _kill(world, [await world.leader()])


async def kill_follower(world: World) -> Injected:
    """SIGKILL to a follower."""
    return await _kill(world, [await world.follower()])


async def kill_two(world: World) -> Injected:
    """SIGKILL to the leader and a follower at once: three of five go on."""
    return await _kill(world, await _leader_and_follower(world))


async def kill_all(world: World) -> Injected:
    """SIGKILL to every master at once."""
    return await _kill(world, world.cluster.masters)


async def kill_worker(world: World) -> Injected:
    """SIGKILL to a worker; nothing that it started may outlive it for long."""
    worker = world.rng.choice(world.cluster.workers)
    started = psutil.Process(worker.pid).children(recursive=True) if worker.is_alive else []
    injected = await _kill(world, [worker])
    _, left = await asyncio.to_thread(psutil.wait_procs, started, ORPHANS_TIMEOUT_S)
    names = [name for name in map(_describe, left) if name]
    if names:
        world.broken("jobs die with their worker", f"{worker.name} left {len(names)}", *names)
    return injected


async def wipe_worker(world: World) -> Injected:
    """SIGKILL to a worker, which comes back without its cached files and transient results."""
    worker = world.rng.choice(world.cluster.workers)
    injected = await _kill(world, [worker])
    await asyncio.to_thread(shutil.rmtree, worker.data / "files", ignore_errors=True)
    return injected


async def pause_leader(world: World) -> Injected:
    """SIGSTOP to the leader: silent, with all its connections, certain that it leads when it wakes."""
    return _pause(await world.leader())


async def starve_leader(world: World) -> Injected:
    """Let the leader run for a tenth of the time, and each successor too once it leads."""
    starved, stall_s = [await world.leader()], world.rng.choice((0.09, 0.4, 0.9, 1.5))

    async def starve() -> None:
        while True:
            for master in starved:
                master.pause()
            try:
                await asyncio.sleep(stall_s)
            finally:
                for master in starved:
                    master.resume()
            await asyncio.sleep(stall_s / 9)
            if (leader := world.monitor.leader()) is not None and leader not in starved:
                starved.append(leader)

    starving = asyncio.create_task(starve(), name="starve the leader")

    async def heal() -> None:
        starving.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await starving

    return Injected(f"{starved[0].name}, stalls of {stall_s} s", heal)


async def pause_follower(world: World) -> Injected:
    """SIGSTOP to a follower."""
    return _pause(await world.follower())


async def pause_two(world: World) -> Injected:
    """SIGSTOP to the leader and a follower; both wake with what they believed before."""
    both = [_pause(member) for member in await _leader_and_follower(world)]

    async def heal() -> None:
        for one in both:
            await one.heal()

    return Injected(", ".join(one.target for one in both), heal)


async def pause_worker(world: World) -> Injected:
    """SIGSTOP to a worker; held longer than its lease it is a zombie that reports when it wakes."""
    return _pause(world.rng.choice(world.cluster.workers))


async def stop_worker(world: World) -> Injected:
    """SIGTERM to a worker and to all of its jobs at once, as `systemctl stop` does; it comes back."""
    worker = world.rng.choice(world.cluster.workers)
    await worker.stop_all_below()

    async def heal() -> None:
        await world.cluster.restart(worker)

    return Injected(worker.name, heal)


async def restart_worker(world: World, worker: Member | None = None) -> Injected:
    """SIGUSR2 to a worker, as `systemctl restart` sends it; the next process adopts its jobs."""
    chosen = worker or world.rng.choice(world.cluster.workers)
    await chosen.hand_over()
    return Injected(chosen.name, lambda: world.cluster.restart(chosen))


async def empty_folder(world: World) -> Injected:
    """Somebody tidies up below a living worker."""
    worker = world.rng.choice(world.cluster.workers)
    folders = sorted(each for each in worker.data.iterdir() if each.is_dir())
    if not folders:
        return Injected(worker.name, _nothing)
    folder = world.rng.choice(folders)
    await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)
    return Injected(f"{worker.name} {folder.name}", _nothing)


async def wrong_clock(world: World) -> Injected:
    """The leader's clock is set back by an hour, and put right."""
    leader = await world.leader()
    leader.set_clock(-3600)

    async def heal() -> None:
        leader.set_clock(0)

    return Injected(leader.name, heal)


async def rolling_restart(world: World) -> Injected:
    """SIGTERM and a new start, one master after another, each when the cluster is whole."""
    for master in world.cluster.masters:
        await master.stop()
        master.start()
        if not await world.monitor.wait_whole(timeout_s=ROLL_TIMEOUT_S):
            what = f"{master.name} was not back {ROLL_TIMEOUT_S:.0f} s after an orderly restart"
            world.broken("recovery", what)
            break
    return Injected("every master", _nothing)


async def _leader_and_follower(world: World) -> list[Member]:
    leader = await world.leader()
    return [leader, world.rng.choice([m for m in world.cluster.masters if m is not leader])]


def _describe(process: psutil.Process) -> str:
    """Who it is; "" when it is dead and only waits to be buried."""
    try:
        is_dead = process.status() == psutil.STATUS_ZOMBIE
        return "" if is_dead else f"{process.pid} {' '.join(process.cmdline())[:100]}"
    except psutil.NoSuchProcess:
        return ""


async def _nothing() -> None:
    """There is nothing to undo."""


async def _kill(world: World, members: list[Member]) -> Injected:
    await asyncio.gather(*(member.kill() for member in members))

    async def heal() -> None:
        for member in members:
            await world.cluster.restart(member)

    return Injected(", ".join(member.name for member in members), heal)


def _pause(member: Member) -> Injected:
    member.pause()

    async def heal() -> None:
        member.resume()

    return Injected(member.name, heal)
