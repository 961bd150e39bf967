"""Blobs in object storage: which bucket takes new ones, where each belongs, and what may be deleted.

A blob is either on the masters (`Blob.holders`) or in one bucket (`Blob.stored`). An object may be
deleted only when it can never be published again: it is in `State.object_garbage`, or its upload has
expired. Both are decided here, so a deposed leader cannot delete anything that is in use.
"""

from __future__ import annotations

import re
from typing import Final

from titan.api.objects import (
    MASTERS,
    DropStore,
    ExpireUploads,
    ListStorageLocations,
    NoteDamagedObject,
    NoteObjectsDeleted,
    NoteStoreHealth,
    PublishObject,
    StorageLocation,
    UseStorage,
)
from titan.fsm.files import blob_refs
from titan.fsm.kernel.events import BlobPublished
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.secrets import reserved
from titan.fsm.state.model import Blob, State
from titan.fsm.state.objects import Garbage, ObjectStore
from titan.ids import Digest, is_digest
from titan.limits import NOTICE_CHARS_MAX, OBJECT_BYTES_MAX, OBJECT_GARBAGE_MAX, OBJECT_STORES_MAX
from titan.spec.objects import (
    CHECKSUM_BYTES,
    StoredObject,
    began_ms,
    block_count,
    why_not_bucket,
)

_STORE_ID: Final = re.compile("[0-9a-f]{16}")


def store_for(state: State, size: int) -> ObjectStore | None:
    """Returns the store that takes a new blob of this size; None for the masters."""
    for store in state.object_stores.values():
        if store.is_current and max(1, store.min_bytes) <= size <= OBJECT_BYTES_MAX:
            return store
    return None


def must_move(state: State, blob: Blob) -> bool:
    """Whether the blob has to leave its place. From one bucket to another it goes by the masters."""
    if blob.stored is not None:
        return state.object_stores[blob.stored.store].is_draining and not blob.is_damaged
    store = store_for(state, blob.size)
    return store is not None and blob.published_ms >= store.since_ms


def belongs_on_masters(state: State, blob: Blob) -> bool:
    """Whether masters keep their copies of the blob."""
    return blob.stored is None or blob.is_damaged or must_move(state, blob)


def release_object(state: State, blob: Blob) -> None:
    """The blob no longer uses its object."""
    if blob.stored is not None:
        _discard(state, blob.stored, digest=blob.digest, size=blob.size)
        blob.stored, blob.is_damaged = None, False


def _discard(state: State, stored: StoredObject, *, digest: Digest, size: int) -> None:
    """What does not fit into the table is found later by listing the bucket."""
    is_owned = not state.object_stores[stored.store].is_detached
    if is_owned and len(state.object_garbage) < OBJECT_GARBAGE_MAX:
        parts = -(-size // stored.part_bytes)
        state.object_garbage[stored.name] = Garbage(
            store=stored.store, digest=digest, parts=parts, at_ms=state.now_ms
        )


def detach_all(state: State) -> None:
    """After a restore, leave the buckets to the original cluster, which may still be running."""
    state.object_garbage.clear()
    for store in state.object_stores.values():
        store.is_detached, store.is_current, store.is_draining = True, False, False


@handles(UseStorage)
def use_storage(state: State, cmd: UseStorage, at: Stamp) -> Outcome:
    """Existing blobs stay where they are, unless `migrate` is set."""
    chosen = None
    if cmd.bucket is not None:
        if problem := why_not_bucket(cmd.bucket):
            return Rejected("invalid", problem)
        if not _STORE_ID.fullmatch(cmd.store) or not 0 <= cmd.min_bytes <= OBJECT_BYTES_MAX:
            return Rejected("invalid", "a store needs an id and a minimum size of at most 1 TiB")
        if cmd.store not in state.object_stores and len(state.object_stores) >= OBJECT_STORES_MAX:
            why = f"blobs are already spread over {OBJECT_STORES_MAX} buckets; migrate them first"
            return Rejected("too_large", why)
        new = ObjectStore(id=cmd.store, bucket=cmd.bucket)
        chosen = state.object_stores.setdefault(cmd.store, new)
        if cmd.migrate or not chosen.is_current:
            chosen.since_ms = 0 if cmd.migrate else at.now_ms
        chosen.bucket, chosen.verifies, chosen.min_bytes = cmd.bucket, cmd.verifies, cmd.min_bytes
        chosen.is_detached, chosen.problem = False, ""
    reserved.remember(state)
    for store in state.object_stores.values():
        is_unchanged = chosen is not None and chosen.since_ms == 0 and store.is_draining
        store.is_current = store is chosen
        store.is_draining = not store.is_current and (cmd.migrate or is_unchanged)
    return Applied(True)


@handles(PublishObject)
def publish_object(state: State, cmd: PublishObject, at: Stamp) -> Outcome:
    """A second upload of the same content is discarded, but still proves that its sender has it."""
    if refusal := _why_not_published(state, cmd):
        return refusal
    turn, blob = Turn(state, at), state.blobs.get(cmd.digest)
    if blob is None and cmd.is_move:
        _discard(state, cmd.stored, digest=cmd.digest, size=cmd.size)
        return turn.done()
    if blob is None:
        blob = Blob(digest=cmd.digest, size=cmd.size, holders=(), published_ms=at.now_ms)
        state.blobs[cmd.digest] = blob
    if blob.stored is None or blob.stored.name != cmd.stored.name:
        if blob.stored is None or blob.is_damaged:
            release_object(state, blob)
            blob.stored, blob.holders = cmd.stored, ()
            turn.events.append(BlobPublished(cmd.digest, 0))
        else:
            _discard(state, cmd.stored, digest=cmd.digest, size=cmd.size)
    if not cmd.is_move:
        blob_refs.note_upload(state, blob, uploader=cmd.uploader)
    return turn.done()


def _why_not_published(state: State, cmd: PublishObject) -> Rejected | None:
    stored = cmd.stored
    is_sized = 0 < cmd.size <= OBJECT_BYTES_MAX and stored.part_bytes > 0
    if not is_digest(cmd.digest) or not is_sized:
        return Rejected("invalid", "an object needs a SHA-256 and a size")
    if len(stored.checksums) != CHECKSUM_BYTES * block_count(cmd.size):
        return Rejected("invalid", "an object needs one checksum for each block")
    if (blob := state.blobs.get(cmd.digest)) is not None and blob.size != cmd.size:
        return Rejected("invalid", f"blob {cmd.digest} has {blob.size} bytes, not {cmd.size}")
    store = state.object_stores.get(stored.store)
    if (
        store is None
        or store.is_detached
        or began_ms(stored.name) < store.expired_ms
        or stored.name in state.object_garbage
    ):
        return Rejected("conflict", "the upload to object storage has expired")
    return None


@handles(NoteDamagedObject)
def note_damaged(state: State, cmd: NoteDamagedObject, _: Stamp) -> Outcome:
    """Ignored if the blob has another object by now."""
    blob = state.blobs.get(cmd.digest)
    if blob is not None and blob.stored is not None and blob.stored.name == cmd.name:
        blob.is_damaged = not cmd.is_repaired
    return Applied()


@handles(NoteStoreHealth)
def note_health(state: State, cmd: NoteStoreHealth, _: Stamp) -> Outcome:
    """While a store has a problem, uploads go to the masters."""
    if store := state.object_stores.get(cmd.store):
        store.problem = cmd.problem[:NOTICE_CHARS_MAX]
    return Applied()


@handles(ExpireUploads)
def expire_uploads(state: State, cmd: ExpireUploads, _: Stamp) -> Outcome:
    """The time never goes back."""
    if store := state.object_stores.get(cmd.store):
        store.expired_ms = max(store.expired_ms, cmd.before_ms)
    return Applied()


@handles(NoteObjectsDeleted)
def note_deleted(state: State, cmd: NoteObjectsDeleted, _: Stamp) -> Outcome:
    """Unknown names are ignored."""
    for name in cmd.names:
        state.object_garbage.pop(name, None)
    return Applied()


@handles(DropStore)
def drop_store(state: State, cmd: DropStore, _: Stamp) -> Outcome:
    """Refused if the store is in use again."""
    store = state.object_stores.get(cmd.store)
    if store is None or not is_unused(state, store):
        return Rejected("conflict", "the store is unknown or in use")
    del state.object_stores[store.id]
    for name in [name for name, one in state.object_garbage.items() if one.store == store.id]:
        del state.object_garbage[name]
    return Applied()


def is_unused(state: State, store: ObjectStore) -> bool:
    """Whether the store neither takes nor holds blobs."""
    held = (blob.stored.store for blob in state.blobs.values() if blob.stored is not None)
    return not store.is_current and store.id not in held


def list_locations(state: State, _: ListStorageLocations) -> list[StorageLocation]:
    """The masters first."""
    blobs: dict[str, list[Blob]] = {name: [] for name in (MASTERS, *state.object_stores)}
    for blob in state.blobs.values():
        blobs[MASTERS if blob.stored is None else blob.stored.store].append(blob)
    return [_location(state, state.object_stores.get(name), held) for name, held in blobs.items()]


def _location(state: State, store: ObjectStore | None, blobs: list[Blob]) -> StorageLocation:
    if store is None:
        has_bucket = any(one.is_current for one in state.object_stores.values())
        status = "readable" if has_bucket else "current"
    elif store.is_current or store.is_draining:
        status = "current" if store.is_current else "draining"
    else:
        status = "detached" if store.is_detached else "readable"
    return StorageLocation(
        location=f"{store.bucket.url}/{store.id}" if store else MASTERS,
        state=status,
        blobs=len(blobs),
        size_bytes=sum(blob.size for blob in blobs),
        moving=sum(must_move(state, blob) for blob in blobs) if state.object_stores else 0,
        damaged=sum(blob.is_damaged for blob in blobs),
        endpoint=store.bucket.endpoint if store else "",
        min_bytes=store.min_bytes if store else 0,
        problem=store.problem if store else "",
    )
