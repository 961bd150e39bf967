"""How declarations refer to secrets, and that they come back as they were written."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from titan.errors import InvalidSpec
from titan.pipeline_file.loader import load_pipeline
from titan.pipeline_file.written_form import job_form
from titan.sdk import TitanJob
from titan.spec.secrets import filled_in, is_allowed, names_in

WANTED = {"PG": "${{ secrets.PG }}", "URL": "pg://u:${{secrets.PG}}@h", "T": "${{ secrets.TOKEN }}"}


def load(tmp_path: Path, **fields: object) -> object:
    path = tmp_path / "p.json"
    job = {"id": "a", "command": "true", **fields}
    path.write_text(json.dumps({"name": "p", "project": False, "jobs": [job]}))
    return load_pipeline(path).spec


def test_yaml_and_sdk_mean_the_same_and_keep_plain_variables_apart(tmp_path: Path) -> None:
    env = {"URL": WANTED["URL"], "T": WANTED["T"], "PLAIN": "x"}
    job = load(tmp_path, secrets=["PG"], env=env).jobs[0]  # type: ignore[attr-defined]
    assert (job.secrets, job.env) == (WANTED, {"PLAIN": "x"})
    form = job_form(job)
    assert (form["secrets"], form["env"]) == (["PG"], {"PLAIN": "x", **env})
    made = TitanJob("a", command="true", secrets=["PG"], env=env).to_spec()
    assert (made.secrets, made.env) == (job.secrets, job.env)
    assert names_in(job.secrets) == ("PG", "TOKEN")
    assert filled_in({"A": "1${{ secrets.X }}2"}, {"X": "${{ secrets.Y }}"}.get) == {
        "A": "1${{ secrets.Y }}2"  # a value is never looked into
    }


def test_a_gate_takes_none_from_the_defaults(tmp_path: Path) -> None:
    path = tmp_path / "p.yaml"
    path.write_text(
        "name: p\nproject: false\ndefaults: {secrets: [PG]}\n"
        "jobs: [{id: g, type: gate}, {id: a, command: 'true', secrets: [B]}]\n"
    )
    gate, job = load_pipeline(path).spec.jobs
    assert (gate.secrets, sorted(job.secrets)) == ({}, ["B", "PG"])


@pytest.mark.parametrize(
    ("fields", "told"),
    [
        ({"secrets": ["A-B"]}, "invalid name 'A-B'"),
        ({"env": {"A": "${{ secrets.1 }}"}}, "invalid name '1'"),
        ({"secrets": ["PIP_INDEX_URL"], "requirements": ["x"]}, "cannot contain a secret"),
        ({"env": {"TITAN_X": "${{ secrets.A }}"}}, "TITAN_X is reserved"),
        ({"secrets": [f"S{n}" for n in range(65)]}, "at most 64 secrets"),
    ],
)
def test_what_cannot_be_is_told_at_once(
    tmp_path: Path, fields: dict[str, object], told: str
) -> None:
    with pytest.raises(InvalidSpec, match=told):
        load(tmp_path, **fields)


def test_patterns_are_compared_with_every_name() -> None:
    assert is_allowed((), ("x",))
    assert is_allowed(("etl-*", "night"), ("other", "etl-1"))
    assert not is_allowed(("etl-*",), ("other", ""))
