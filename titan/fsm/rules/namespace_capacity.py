"""Limits the number and size of a namespace's saved pipelines. Owns `State.pipelines_bytes`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final

from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.kernel.slices import Sliced, each, parts_of
from titan.fsm.state.model import State
from titan.fsm.state.records import PipelineVersion, SavedPipeline
from titan.limits import PIPELINES_BYTES_MAX, PIPELINES_MAX
from titan.spec.namespaces import namespace_of, plain
from titan.spec.version_gates import Since

_RECORD_BYTES: Final = 512  # the memory of a version apart from its definition


def limit_in(state: State, limit: int, *, formerly: int) -> int:
    """Return a limit on the rows of a table, which was lower before `Since.LARGE_SITES`."""
    return limit if state.version >= Since.LARGE_SITES else min(limit, formerly)


def why_full(state: State, name: str, *, size: int) -> Rejected | None:
    """Return why another version does not fit. Older clusters share the limits between namespaces."""
    count, used, where = len(state.pipelines), sum(state.pipelines_bytes.values()), ""
    most = limit_in(state, PIPELINES_MAX, formerly=1000)
    if state.version >= Since.STORAGE_BUDGETS:
        namespace = _namespace(state, name)
        used, where = state.pipelines_bytes.get(namespace, 0), f" in namespace {namespace}"
        has_all_namespaces = isinstance(state.pipelines, dict)  # a plan sees only its own
        if count >= most and name not in state.pipelines and has_all_namespaces:
            count = sum(_namespace(state, one) == namespace for one in state.pipelines)
    if name not in state.pipelines and count >= most:
        return Rejected("too_large", f"there are {most} saved pipelines{where}; delete some")
    if used + size > PIPELINES_BYTES_MAX and state.version < Since.LARGE_SITES:
        why = (
            f"saved pipelines{where} take at most {PIPELINES_BYTES_MAX} bytes together; delete some"
        )
        return Rejected("too_large", why)
    return None


def pipelines_counted_with(
    state: State, names: Collection[str]
) -> Sliced[dict[str, SavedPipeline]]:
    """Copy the pipelines for a dry run that changes those with the given names.

    A large cluster's other namespaces are left out, or `why_full` would read them for each new name.
    """
    if state.version < Since.LARGE_SITES or len(state.pipelines) + len(names) <= PIPELINES_MAX:
        return dict(state.pipelines)
    wanted = set((yield from each(names, namespace_of)))
    copied: dict[str, SavedPipeline] = {}
    for part in parts_of(state.pipelines.items()):
        copied |= {name: saved for name, saved in part if namespace_of(name) in wanted}
        yield ()
    return copied


def is_crowded(state: State, name: str) -> bool:
    """Return whether old versions must make room in the pipeline's namespace."""
    used = state.pipelines_bytes.get(_namespace(state, name), 0)
    return used > PIPELINES_BYTES_MAX and state.version >= Since.LARGE_SITES


def shared_jobs(saved: SavedPipeline, version: PipelineVersion) -> bytes | None:
    """Return the equal jobs of another version. A commit changes every project, but few definitions."""
    others = reversed(saved.versions.values())
    return next((other.jobs for other in others if other.jobs == version.jobs), None)


def size_beside(state: State, saved: SavedPipeline, version: PipelineVersion) -> int:
    """Return the bytes that a version adds to the pipeline, which does not have it at the moment."""
    if state.version < Since.LARGE_SITES:
        return version.size
    return _RECORD_BYTES + version.size - len(shared_jobs(saved, version) or b"")


def charge(state: State, name: str, *, size: int) -> None:
    """Count a version of the pipeline; a negative size releases one."""
    namespace = _namespace(state, name)
    if total := state.pipelines_bytes.pop(namespace, 0) + size:
        state.pipelines_bytes[namespace] = total


def recount(state: State) -> dict[str, int]:
    """Recompute `State.pipelines_bytes` from the records."""
    sizes: Counter[str] = Counter()
    for name, saved in state.pipelines.items():
        counted = SavedPipeline(name=name)
        for number, version in saved.versions.items():
            sizes[namespace_of(name)] += size_beside(state, counted, version)
            counted.versions[number] = version
    return dict(sizes)


def largest_holder(state: State, names: Iterable[str]) -> str:
    """Name the namespace that has most of these rows, for the refusal at a cluster-wide limit."""
    top = Counter(_namespace(state, name) for name in names).most_common(1)
    is_named = top and state.version >= Since.STORAGE_BUDGETS
    return f" ({top[0][1]} in namespace {top[0][0]})" if is_named else ""


def _namespace(state: State, name: str) -> str:
    """Return a name's namespace, also in the view of one namespace, where names are not qualified."""
    return state.namespace if name == plain(name) else namespace_of(name)
