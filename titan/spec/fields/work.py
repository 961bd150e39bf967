"""What a job is, and what it runs."""

from __future__ import annotations

from typing import Final

from titan.spec import values
from titan.spec.fields.field import LIST_OR_ONE, Field, choice
from titan.spec.model import JOB_TYPES, V1_JOB_TYPES

WORK: Final[tuple[Field, ...]] = (
    Field(
        "id",
        "id",
        values.job_id,
        {"type": ["string", "integer"], "pattern": "^[A-Za-z0-9._-]{1,128}$"},
        "Job ID, unique within the run.",
        verbatim=True,
        aliases=("job_id", "name"),
        per_job=False,
    ),
    Field(
        "type",
        "type",
        *choice("type", JOB_TYPES, V1_JOB_TYPES),
        "Job type.",
        aliases=("job_type",),
    ),
    Field(
        "file",
        "file",
        values.text_of,
        {"type": "string"},
        "Script or executable: .py runs with Python, .sh with bash, and other files run directly.",
        verbatim=True,
        aliases=("filename", "script"),
        per_job=False,
    ),
    Field(
        "command",
        "",
        values.command,
        LIST_OR_ONE,
        "Command to run instead of a file: an argument list or a bash command line.",
        verbatim=True,
    ),
    Field(
        "shell",
        "strict",
        values.strictness,
        {"enum": ["bash", "strict"]},
        "strict stops a multi-line command at the first failure, including failures in a pipe.",
    ),
    Field(
        "args",
        "args",
        values.words,
        LIST_OR_ONE,
        "Arguments: a list, or a string that is split using shell rules.",
        verbatim=True,
    ),
    Field(
        "env",
        "env",
        values.environment,
        {
            "type": ["object", "array"],
            "additionalProperties": {"type": ["string", "number", "boolean", "null"]},
        },
        "Environment variables: a mapping, or a list of NAME=value.",
        verbatim=True,
    ),
)
