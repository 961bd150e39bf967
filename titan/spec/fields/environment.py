"""What is around a job while it runs: fences, Python, files from other jobs."""

from __future__ import annotations

from typing import Final

from titan.spec import environment_values, secrets, values, volumes
from titan.spec.fields.field import EXPRESSION, LIST_OR_ONE, Field, choice
from titan.spec.model import ISOLATIONS, LIMITS

_OPTIONAL_PATTERN: Final = {
    "type": "object",
    "properties": {"path": {"type": "string"}, "optional": {"type": "boolean"}},
    "required": ["path"],
    "additionalProperties": False,
}
_PATTERNS: Final = {
    "anyOf": [
        LIST_OR_ONE,
        _OPTIONAL_PATTERN,
        {"type": "array", "items": {"anyOf": [{"type": "string"}, _OPTIONAL_PATTERN]}},
    ]
}

SURROUNDINGS: Final[tuple[Field, ...]] = (
    Field("isolation", "isolation", *choice("isolation", ISOLATIONS), "Isolation mode of the job."),
    Field(
        "image",
        "image",
        values.text_of,
        {"type": "string"},
        "Container image.",
        verbatim=True,
    ),
    Field(
        "network",
        "network",
        values.flag,
        {"type": "boolean"},
        "Allow network access from a sandbox or container. Disabled by default.",
    ),
    Field(
        "limits",
        "limits",
        values.limits,
        {
            "type": "object",
            "properties": {
                name: {"anyOf": [{"type": "integer", "minimum": 1}, EXPRESSION]} for name in LIMITS
            },
            "additionalProperties": False,
        },
        "Process limits: open_files, output_mb, processes. Set cpus and memory_mb in resources.",
    ),
    Field(
        "python",
        "python",
        values.text_of,
        {"type": "string"},
        "A Python version such as 3.12, or an interpreter or virtual environment on the worker.",
        verbatim=True,
    ),
    Field(
        "requirements",
        "",
        values.requirements,
        LIST_OR_ONE,
        "Python packages: a list of lines, or the path of a requirements file in the bundle.",
        verbatim=True,
    ),
    Field(
        "environment",
        "environment",
        environment_values.read_environment,
        environment_values.ENVIRONMENT_SCHEMA,
        "Install the project and its dependencies: auto, none, or a file such as uv.lock.",
        verbatim=True,
    ),
    Field(
        "setup",
        "setup",
        environment_values.read_setup,
        environment_values.SETUP_SCHEMA,
        "A command that prepares the job's folder, such as npm ci. Its files are cached.",
        verbatim=True,
    ),
    Field(
        "volumes",
        "volumes",
        volumes.read,
        volumes.SCHEMA,
        "Named folders that outlive the job: {name: path}, or {name: {path, cache}} for a cache.",
    ),
    Field(
        "artifacts",
        "",
        values.artifacts,
        {
            "type": "object",
            "properties": {"out": _PATTERNS, "in": _PATTERNS, "optional": {"type": "boolean"}},
            "additionalProperties": False,
        },
        "Files passed between jobs: out lists patterns to upload, in lists 'job:pattern' to download.",
        verbatim=True,
    ),
    Field(
        "secrets",
        "secrets",
        secrets.by_name,
        LIST_OR_ONE,
        "Secrets to set as environment variables of the same name. Values are masked in the job's log.",
        verbatim=True,
    ),
)
