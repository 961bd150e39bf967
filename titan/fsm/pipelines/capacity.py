"""How many saved pipelines a namespace may have, and how large. Owns `State.pipelines_bytes`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import State
from titan.limits import PIPELINES_BYTES_MAX, PIPELINES_MAX
from titan.spec.namespaces import namespace_of, plain
from titan.spec.version_gates import Since


def why_full(state: State, name: str, *, size: int) -> Rejected | None:
    """Why there is no room for another version. Older clusters share the limits between namespaces."""
    count, used, where = len(state.pipelines), sum(state.pipelines_bytes.values()), ""
    if state.version >= Since.STORAGE_BUDGETS:
        namespace = _namespace(state, name)
        used, where = state.pipelines_bytes.get(namespace, 0), f" in namespace {namespace}"
        if count >= PIPELINES_MAX and name not in state.pipelines:
            count = sum(_namespace(state, one) == namespace for one in state.pipelines)
    if name not in state.pipelines and count >= PIPELINES_MAX:
        return Rejected(
            "too_large", f"there are {PIPELINES_MAX} saved pipelines{where}; delete some"
        )
    if used + size > PIPELINES_BYTES_MAX:
        why = (
            f"saved pipelines{where} take at most {PIPELINES_BYTES_MAX} bytes together; delete some"
        )
        return Rejected("too_large", why)
    return None


def charge(state: State, name: str, *, size: int) -> None:
    """Count a version of the pipeline; a negative size releases one."""
    namespace = _namespace(state, name)
    if total := state.pipelines_bytes.pop(namespace, 0) + size:
        state.pipelines_bytes[namespace] = total


def recount(state: State) -> dict[str, int]:
    """`State.pipelines_bytes` from the records."""
    sizes: Counter[str] = Counter()
    for name, saved in state.pipelines.items():
        sizes[namespace_of(name)] += sum(version.size for version in saved.versions.values())
    return dict(sizes)


def largest_holder(state: State, names: Iterable[str]) -> str:
    """For the refusal at a cluster-wide limit: which namespace has most of these rows."""
    top = Counter(_namespace(state, name) for name in names).most_common(1)
    is_named = top and state.version >= Since.STORAGE_BUDGETS
    return f" ({top[0][1]} in namespace {top[0][0]})" if is_named else ""


def _namespace(state: State, name: str) -> str:
    """In the view of one namespace, names are not qualified."""
    return state.namespace if name == plain(name) else namespace_of(name)
