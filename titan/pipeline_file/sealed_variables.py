"""Replaces the values that jobs have from `env_file` with their sealed form (`titan/spec/sealed.py`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from titan.project.bundle import Seal
from titan.spec import sealed
from titan.spec.model import JobSpec


async def sealed_variables(
    jobs: Sequence[JobSpec], files: Mapping[str, dict[str, str]], *, seal: Seal
) -> tuple[tuple[JobSpec, ...], dict[str, dict[str, str]]]:
    """Return the jobs and the variables of each file as the cluster may store them.

    A value with `${{ … }}` is part of the declaration, which the masters evaluate, and stays as it is.
    """
    pairs = [
        (name, value)
        for env in files.values()
        for name, value in env.items()
        if "${{" not in value and not sealed.names_in({name: value})
    ]
    # With its name, a password does not look like another variable of the same value.
    lines = await seal([f"{name}={value}".encode() for name, value in pairs]) if pairs else ()
    values = {pair: sealed.as_value(line) for pair, line in zip(pairs, lines, strict=True)}

    def hidden(env: dict[str, str]) -> dict[str, str]:
        return {name: values.get((name, value), value) for name, value in env.items()}

    return (
        tuple(replace(job, env=hidden(job.env)) for job in jobs),
        {file: hidden(env) for file, env in files.items()},
    )
