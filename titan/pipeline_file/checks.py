"""What the jobs of a pipeline's YAML must be together: their graph, conditions and services."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from titan.pipeline_file.entries import JobRead
from titan.pipeline_file.tree import Node, SourceText
from titan.spec import ancestry, conditions, gates, graph, job_texts
from titan.spec.expressions import parse
from titan.spec.globs import needs_of
from titan.spec.model import Input, TriggerSpec
from titan.spec.problems import Problems
from titan.spec.scalars import other_reading
from titan.spec.service_values import service_faults
from titan.spec.triggers import why_not_filled

_BARE: Final = ("when", "foreach")  # their place is that of the expression


def check_services(reads: list[JobRead], problems: Problems) -> None:
    """What belongs to a service alone, and what a service must have."""
    if problems.is_full:
        return
    for read in reads:
        for fault in service_faults(read.attrs, needs_port="port" not in read.places):
            place = read.places.get(fault.field, read.place)
            problems.add(fault.message, field=f"{read.label}.{fault.field}", place=place)


def check_graph(reads: list[JobRead], problems: Problems, *, open_world: bool) -> None:
    """Whether every parent is there and nothing waits for itself."""
    if problems.is_full:
        return
    jobs = [  # a job without a valid id still has parents worth checking
        graph.Vertex(
            read.attrs.get("id", read.label),
            read.attrs.get("depends_on", ()),
            needs_of(read.attrs.get("artifacts_in", ())),
        )
        for read in reads
    ]
    owners = list(reads)
    for read in reads:
        if read.attrs.get("hitl_message") and read.attrs.get("type") != "gate":
            job = str(read.attrs.get("id", read.label))
            jobs.append(graph.Vertex(gates.gate_id(job), (job,)))
            owners.append(read)
    for fault in graph.find_faults(jobs, open_world=open_world):
        read = owners[fault.job]
        label = f"{read.label}.{fault.field}" if fault.field else "jobs"
        place = read.places.get(fault.field, read.place)
        problems.add(fault.message, field=label, place=place)
        if problems.is_full:
            return


def check_expressions(reads: list[JobRead], problems: Problems, *, text: SourceText) -> None:
    """Whether the expressions in texts can be read, and may stand where they do."""
    for read in reads:
        if problems.is_full:
            return
        for fault in job_texts.faults(read.attrs, problem_of=conditions.problem_of):
            place = read.places.get(fault.field.partition(".")[0], read.place)
            place = text.place_of(fault.source, after=place)
            problems.add(fault.message, field=f"{read.label}.{fault.field}", place=place)


def check_conditions(
    reads: list[JobRead], parameters: Mapping[str, object], problems: Problems, *, text: SourceText
) -> None:
    """Whether conditions are about jobs above, and about parameters that there are."""
    if problems.is_full:
        return
    for fault in ancestry.faults_of_declared([read.attrs for read in reads], parameters):
        read = reads[fault.job]
        field = fault.field.partition(".")[0]
        place = read.places.get(field, read.place)
        if field not in _BARE:
            place = text.place_of(fault.source, after=place)
        problems.add(fault.message, field=f"{read.label}.{fault.field}", place=place)
        if problems.is_full:
            return


def check_truth(reads: list[JobRead], parameters: Node | None, problems: Problems) -> None:
    """Whether a condition takes a parameter for true or false that is the text `no` or `off`."""
    words = {
        name: (node, other)
        for name, node in ({} if parameters is None else parameters.entries).items()
        if node.is_bare and (other := other_reading(node.text)) in ("true", "false")
    }
    if not words or problems.is_full:
        return
    asked = {
        name
        for read in reads
        if read.attrs.get("when")
        for name in parse(read.attrs["when"]).truths
    }
    for name, (node, other) in words.items():
        if name in asked:
            message = (
                f"is the string {node.text!r}, but a condition uses it as a boolean: write {other}"
            )
            problems.add(message, field=f"parameters.{name}", place=node.place)


def check_triggers(
    triggers: Mapping[str, TriggerSpec],
    given: Node | None,
    parameters: Mapping[str, Input],
    problems: Problems,
) -> None:
    """Whether each trigger fills in parameters that there are, and all that have to be."""
    for name, spec in triggers.items():
        if (problem := why_not_filled(spec, parameters)) and given is not None:
            place = given.entries[name].place
            problems.add(problem, field=f"triggers.{name}", place=place)
