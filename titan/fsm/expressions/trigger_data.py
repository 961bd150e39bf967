"""Builds the data of cluster events, which the conditions and parameters of triggers read."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from titan.calls.plain_outputs import expression_value, opaque_parts, why_no_json
from titan.fsm.expressions.filling import collected, uncollected
from titan.fsm.files.artifacts import large_output
from titan.fsm.state.model import Run, State
from titan.fsm.state.triggers import KeyWrite, Trigger, Waiting
from titan.ids import RunId
from titan.limits import EXPRESSION_DATA_BYTES_MAX
from titan.spec.namespaces import namespace_of, plain, qualified
from titan.spec.operations import ExpressionError
from titan.spec.task_signature import read_signature
from titan.spec.triggers import PIPELINE, Event
from titan.spec.typed_values import typed, typed_output


def event_of(state: State, trigger: Trigger, subject: str) -> Event | None:
    """Build the event about an ended run or a changed key; return None if the run has been deleted."""
    if (write := trigger.writes.get(subject)) is not None:
        data = _write(state, write, namespace=namespace_of(trigger.name))
        return Event(data, stored=dict(_stored(state, trigger, write.value)))
    if trigger.spec.on != PIPELINE:  # queued below cluster version 13
        return Event(_key(state, qualified(namespace_of(trigger.name), subject)))
    run = state.runs.get(RunId(subject))
    return (
        None
        if run is None
        else _run(state, run, asked=f"{trigger.spec.when} {trigger.spec.parameters}")
    )


def id_of(subject: str, waiting: Waiting) -> str:
    """Return the event's ID, which is the same however often the event is proposed."""
    return f"{subject}@{waiting.at}"


def _run(state: State, run: Run, *, asked: str) -> Event:
    """Build a run's event with its inline outputs, and those of the large fan-outs that `asked` names,
    in job order and up to the size limit."""
    outputs, size = {}, 0
    unreadable: dict[tuple[str, ...], str] = {}
    for job in run.jobs.values():
        output = job.output
        if uncollected(run, job) and job.id in asked:
            with suppress(ExpressionError):
                output = collected(run, job)
        size += len(output)
        if size > EXPRESSION_DATA_BYTES_MAX:
            break
        if output and large_output(state, run, job) is None:
            outputs[str(job.id)] = value = expression_value(output, job=job.id)
            for keys, source in opaque_parts(output, value):
                unreadable["outputs", job.id, *keys] = why_no_json(source)
    return Event(
        about_run(run) | {"outputs": outputs}, run.state.value, unreadable=tuple(unreadable.items())
    )


def about_run(run: Run) -> dict[str, Any]:
    """Return the event about a run, without its outputs."""
    return {
        "run": str(run.id),
        "pipeline": run.pipeline,
        "version": run.pipeline_version,
        "state": run.state.value,
        "params": {name: typed(one) for name, one in run.parameters.items()},
        "outputs": {},
        "date": run.date,
        "ended_ms": run.ended_ms,
    }


def _stored(state: State, trigger: Trigger, value: bytes | None) -> Iterator[tuple[str, str]]:
    """Yield the parameters that take a key's value as it was written, each with its text."""
    if value is None or (saved := state.pipelines.get(trigger.pipeline)) is None:
        return
    text, encoded = value.decode(errors="replace"), base64.b64encode(value).decode()
    text = text if text.encode() == value and "\0" not in text else encoded
    signature = read_signature(saved.latest.signature)
    for name, one in saved.latest.inputs.items():
        is_parsed = one.choices or name in signature.formats or name in signature.structured
        if signature.formats.get(name) == "byte":
            yield name, encoded
        elif (one.type == "string" and not is_parsed) or text.lstrip().startswith(("[", "{")):
            yield name, text


def _write(state: State, write: KeyWrite, *, namespace: str) -> dict[str, Any]:
    """Build a write's event data. For a set, `value` lists the members that it has now."""
    value = None if write.value is None or write.is_binary else typed_output(write.value)
    if write.member is not None and not write.is_deleted:
        item = state.kv.get(qualified(namespace, write.key))
        value = list(item.members or ()) if item else []
    return {"key": write.key, "value": value, "member": write.member, "deleted": write.is_deleted}


def _key(state: State, key: str) -> dict[str, Any]:
    """Build a key's event data. `value` is null for a deleted or binary key, and a list for a set."""
    item = state.kv.get(key)
    value: Any = None
    if item is not None and item.members is not None:
        value = list(item.members)
    elif item is not None and not item.binary:
        value = typed_output(item.value)
    return {"key": plain(key), "value": value, "deleted": item is None}
