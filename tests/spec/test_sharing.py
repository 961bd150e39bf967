"""`concurrency`, `rate` and quotas as people write them."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from titan.errors import InvalidSpec
from titan.pipeline_file.loader import load_pipeline
from titan.spec import sharing
from titan.spec.model import Concurrency, PipelineSpec


def load(folder: Path, text: str) -> PipelineSpec:
    (folder / "p.yaml").write_text(text)
    return load_pipeline(folder / "p.yaml").spec


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("3", [{"limit": 3}]),
        ("db", [{"key": "db"}]),
        ("{key: 007, on_limit: skip}", [{"key": "007", "on_limit": "skip"}]),
        ("['${{ run.owner }}', {limit: 2}]", [{"key": "${{ run.owner }}"}, {"limit": 2}]),
    ],
)
def test_concurrency_is_read_and_written_back(tmp_path: Path, text: str, meant: Any) -> None:
    spec = load(
        tmp_path, f"concurrency: {text}\njobs: [{{id: a, command: x, concurrency: {text}}}]"
    )
    limits = tuple(Concurrency(**one) for one in meant)
    assert spec.concurrency == spec.jobs[0].concurrency == limits
    assert spec.jobs[0].expressions == ("$" in text)
    assert sharing.read_concurrency(sharing.written_concurrency(limits)) == limits


@pytest.mark.parametrize(
    ("text", "period_ms"),
    [("6/m", 60_000), ("6 per minute", 60_000), ("6 / 90s", 90_000), ("6/500ms", 500)],
)
def test_rates_are_read_and_written_back(text: str, period_ms: int) -> None:
    rates = sharing.read_rates({"a": text, "b": {"limit": text, "units": 2}})
    assert [(one.limit, one.period_ms, one.units) for one in rates] == [
        (6, period_ms, n) for n in "12"
    ]
    assert sharing.read_rates(sharing.written_rates(rates)) == rates


@pytest.mark.parametrize(
    ("field", "words"),
    [
        ("concurrency: 0", "limit must be between 1 and"),
        ("concurrency: false", "limit must be a whole number"),
        ("concurrency: {limt: 2}", "did you mean 'limit'"),
        ("concurrency: {on_limit: cancel-oldest}", "did you mean 'cancel_oldest'"),
        ("concurrency: '${{ params.who }}'", "unknown parameter 'who'"),
        ("concurrency: 1, type: service, port: 8000", "not service"),
        ("rate: 60/m", "such as {openai: 60/m}"),
        ("rate: {api: 60}", "api: invalid rate '60'"),
        ("rate: {api: 1/90d}", "a period must be 100 ms to 31d"),
        ("rate: {api: {limit: 5/s, units: 6}}", "units must be between 0 and 5"),
    ],
)
def test_what_is_wrong_is_named(tmp_path: Path, field: str, words: str) -> None:
    with pytest.raises(InvalidSpec, match=re.escape(words)):
        load(tmp_path, f"jobs: [{{id: a, command: x, {field}}}]")


def test_the_key_of_a_run_knows_its_parameters(tmp_path: Path) -> None:
    with pytest.raises(InvalidSpec, match="did you mean 'customer'"):
        load(
            tmp_path,
            "parameters: {customer: a}\nconcurrency: ${{ params.custmer }}\njobs: {a: {command: x}}",
        )


def test_default_limits_pass_over_gates(tmp_path: Path) -> None:
    spec = load(tmp_path, "defaults: {rate: {api: 1/s}}\njobs: {a: {command: x}, b: {type: gate}}")
    assert [len(job.rates) for job in spec.jobs] == [1, 0]


def test_quotas_are_shown_as_they_were_typed() -> None:
    quota = sharing.read_quota("gpus=2.5, cpus=8,slots=0")
    assert sharing.written_amounts(quota) == {"gpus": 2.5, "cpus": 8, "slots": 0}
    for wrong in ("8", "", "gpus=", "gpus=-1", "gpus=nan", "slots=1.5"):
        with pytest.raises(ValueError, match=r"NAME=N|number"):
            sharing.read_quota(wrong)
