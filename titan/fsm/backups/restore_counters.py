"""A state that is restored begins a new age: every number that it gives out is above all given before.

Workers, clients and watches outlive the masters. They know numbers that a backup has never heard of: of
leaders, attempts, fencing tokens, places in the log. Given out again, new ones would be taken for old. So a
restored cluster counts on from the microseconds since 1970: nothing that counts what happens has ever
got there, the next restore is ahead again, and JavaScript can still read such numbers.
"""

from __future__ import annotations

from titan.fsm.files import objects
from titan.fsm.replicas import routes, unconfirmed
from titan.fsm.state.model import State
from titan.fsm.state.restoration import Restoration
from titan.spec.version_gates import Since

_PLAN_AGAIN = "this cluster was restored: schedule backups again, or elsewhere in a drill"
MARGIN = 10**9  # above numbers that a wrong clock has drawn


def beginning(state: State, *, now_ms: int) -> int:
    """Return the number that the new age begins with: also the term and the index of the restored log."""
    given = max(state.index, state.epoch, state.next_attempt, state.last_token, state.next_signal)
    least = max(state.now_ms * 1000, given + MARGIN)
    margins = max(0, -((now_ms * 1000 - least) // MARGIN))
    if margins >= 1000:  # a clock is wrong by weeks
        return -(-least // 1000) * 1000
    return now_ms * 1000 + margins * MARGIN + margins


def restored_ms(age: int) -> int:
    """Return when the age began. Its last three digits say by how many margins it is ahead of that time."""
    return (age - age % 1000 * MARGIN) // 1000


def is_later(epoch: int, *, than: int) -> bool:
    """Return whether `epoch` is of a cluster that was restored after the one with the other."""
    return epoch - than >= MARGIN // 2


def age_of(state: State) -> int:
    """Return the number that the state's age began with; 0 if it was never restored."""
    return state.restored.age if state.restored else 0


def ancestors_of(state: State) -> dict[int, int]:
    """Return `Restoration.ancestors`, which is empty if the state was never restored."""
    return state.restored.ancestors if state.restored else {}


def begin(
    state: State,
    *,
    at: int,
    masters: tuple[str, ...] = (),
    adopts_pools: bool = False,
    is_drill: bool = False,
    backup_index: int = 0,
) -> None:
    """Let `state` count on from `at`. It makes no backups until somebody plans them again: while the old
    cluster lives, as in a drill, they would push out that one's. Nor does it write to its buckets, or
    call its pools' providers, which would end that one's workers as orphans.

    `masters` are the old cluster's. `is_drill`: they serve, so even local workers would repeat its jobs.
    `backup_index` is in the name of the backup, which also counts entries that changed no state.
    """
    ancestors = {**ancestors_of(state), age_of(state): max(state.index, backup_index)}
    earlier = state.restored
    state.restored = Restoration(
        age=at,
        written_ms=state.now_ms,
        masters=masters,
        is_drill=is_drill,
        ancestors=ancestors,
        services=routes.started_services(state),
    )
    routes.note_restore(state, earlier=earlier)
    state.index = state.next_attempt = state.last_token = state.next_signal = at
    objects.detach_all(state)
    for pool in state.pools.values():
        pool.is_detached = not adopts_pools and (is_drill or pool.provider != "local")
    for plan in state.backups.values():
        plan.next_ms, plan.failures, plan.problem = 0, plan.failures + 1, _PLAN_AGAIN
        plan.adopt = False
    if state.version >= Since.KEPT_FOLDERS:  # jobs may have created and used volumes since
        for volume in state.volumes.values():
            volume.is_idle = False
        for worker in state.workers.values():
            worker.is_awaited = not worker.ephemeral  # one that was lost may have returned
            unconfirmed.index(state, worker.id)
