"""A job can take many results, through an expression or as the inputs of a call."""

from __future__ import annotations

import hashlib
import zlib

import pytest
from msgspec.structs import replace

from tests.fsm.driver import MachineDriver, job
from titan.api.submission import addition
from titan.errors import LimitExceeded
from titan.fsm.rules.admission import make_job
from titan.fsm.rules.retry_policy import decode_spec
from titan.limits import MIB
from titan.spec.model import Call


def names(count):
    return tuple(f"fanin.one.{hashlib.sha256(b'%d' % n).hexdigest()[:12]}" for n in range(count))


def total(inputs, *after):
    return job("total", *inputs, *after, argv=(), call=Call(module="m", name="f", inputs=inputs))


def test_the_names_of_a_call_s_inputs_do_not_count_against_its_size():
    machine, inputs = MachineDriver(), tuple(one.rjust(120, "x") for one in names(1200))
    run = machine.submit([job("first")])
    for start in range(0, len(inputs), 200):
        machine.do(addition(run, [job(one) for one in inputs[start : start + 200]]))
    machine.do(addition(run, [total(inputs, "first")]))
    assert decode_spec(machine.job(run, "total")) == total(inputs, "first")
    assert make_job(total(inputs), version=12).code == "too_large"


def test_one_entry_holds_the_names_of_many_inputs():
    addition("r", [total(names(20_000))])
    with pytest.raises(LimitExceeded, match="groups"):
        addition("r", [total(names(50_000))])


@pytest.mark.parametrize(
    "data", [b"no", zlib.compress(b"\xff"), zlib.compress(b"a" * (MIB + 1))], ids=len
)
def test_inputs_that_cannot_be_unpacked_are_refused(data):
    machine = MachineDriver()
    command = addition(machine.submit([job("a")]), [total(())])
    assert machine.refuse(replace(command, inputs={"total": data})) == "invalid"


def reason_of(version, sizes, **fields):
    machine = MachineDriver(version=version)
    parents = [job(f"p{n}") for n in range(len(sizes))]
    listed = ", ".join(f"outputs.{one.id}" for one in parents)
    fields = {
        name: {key: text.replace("ALL", f"[{listed}]") for key, text in given.items()}
        for name, given in fields.items()
    }
    reader = job("sum", *(one.id for one in parents), expressions=True, **fields)
    run = machine.submit([*parents, reader])
    for one, size in zip(parents, sizes, strict=True):
        machine.run_job(run, one.id, output=b"y" * size)
    machine.wait(0)
    view = machine.view(run, "sum")
    return view.reason if view.state == "FAILED" else ""


@pytest.mark.parametrize("source", ["ALL", "join(ALL, '')", "outputs.p0 + outputs.p1"])
def test_a_string_can_be_as_long_as_the_data_from_version_13(source):
    env = {"A": f"${{{{ {source} }}}}"}
    assert reason_of(13, [40_000] * 2, env=env) == ""
    assert reason_of(12, [40_000] * 2, env=env).endswith("a string is longer than 65536")


def test_the_values_of_a_job_must_fit_into_its_order():
    env = {f"A{n}": "${{ ALL }}" for n in range(40)}
    assert "2097152 bytes" in reason_of(13, [40_000] * 2, env=env)


def test_an_expression_can_compute_a_long_string_from_version_13():
    env = {"A": "${{ len(join(ALL, '')) }}"}
    assert reason_of(13, [40_000] * 2, env=env) == ""
    assert reason_of(12, [40_000] * 2, env=env).endswith("a string is longer than 65536")
