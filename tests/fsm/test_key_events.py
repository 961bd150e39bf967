"""Each write to a key starts its own run, in order, or else the write is refused."""

from __future__ import annotations

import msgspec
import pytest

from tests.fsm.driver import MachineDriver, chain
from titan.api.coordination import KvCas, KvDelete, KvIncr, KvPut, KvSetAdd, KvSetRemove
from titan.api.effects import CommitEffects
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.runs import CancelRun
from titan.api.triggers import SetTriggers
from titan.fsm.kernel import trigger_outbox
from titan.fsm.triggers.views import problem_of
from titan.ids import RunId
from titan.limits import KV_VALUE_BYTES_MAX
from titan.master.duties.event_triggers import command_for
from titan.spec.inputs import Input
from titan.spec.model import TriggerSpec

# Every kind of write, in an order in which each has an effect, with the value of its event.
VALUES = [
    (KvPut(key="k", value=b"1"), 1),
    (KvPut(key="k", value=b"1"), 1),
    (KvCas(key="k", expected=b"1", value=b"2"), 2),
    (KvIncr(key="k", by=5), 7),
    (KvDelete(key="k"), None),
]
MEMBERS = [
    (KvSetAdd(key="k", member="a"), "a"),
    (KvSetAdd(key="k", member="b"), "b"),
    (KvSetRemove(key="k", member="a"), "a"),
]
ANY, TEXT = Input("any"), Input("string", required=True)


def listen(machine, field="value", on="key", what="k", *, wanted=ANY, signature=b""):
    inputs = {"got": wanted}
    machine.do(SavePipeline(name="p", jobs=chain("a"), inputs=inputs, signature=signature))
    spec = TriggerSpec(on=on, what=what, parameters={"got": f"${{{{ event.{field} }}}}"})
    machine.do(SetTriggers(pipeline="p", triggers={"x": spec}))
    return machine


def commands(machine):
    trigger = machine.state.triggers["p.x"]
    return [command_for(machine.state, trigger, subject) for subject in trigger.waiting]


def started(machine):
    return [machine.run(machine.do(one)[1]).parameters["got"] for one in commands(machine)]


@pytest.mark.parametrize("is_batch", [False, True])
@pytest.mark.parametrize(("field", "writes"), [("value", VALUES), ("member", MEMBERS)])
def test_every_write_starts_its_run_in_order(field, writes, is_batch):
    machine = listen(MachineDriver(), field)
    effects = tuple(write for write, _ in writes)
    for command in [CommitEffects(effects=effects)] if is_batch else effects:
        machine.do(command)
    assert started(machine) == [value for _, value in writes]
    trigger = machine.state.triggers["p.x"]
    assert (trigger.waiting, trigger.writes, trigger.writes_bytes) == ({}, {}, 0)


def test_two_leaders_start_each_run_once_and_in_order():
    machine = listen(MachineDriver())
    for value in (b"1", b"2"):
        machine.do(KvPut(key="k", value=value))
    first, second = commands(machine)
    assert machine.refuse(second) == "stale_event"
    assert [machine.do(one)[3] for one in (first, first, second, second)] == [False, True] * 2
    assert machine.refuse(msgspec.structs.replace(first, id="k@1")) == "stale_event"
    assert len(machine.state.runs) == 2


@pytest.mark.parametrize("limit", ["TRIGGER_WRITES_MAX", "TRIGGER_WRITES_BYTES_MAX"])
def test_a_full_trigger_refuses_writes_but_loses_no_expiry(limit, monkeypatch):
    monkeypatch.setattr(trigger_outbox, limit, 2)
    machine = listen(MachineDriver())
    machine.do(KvPut(key="k", value=b"1"))
    machine.do(KvPut(key="k", value=b"2", ttl_ms=10))
    write = KvPut(key="k", value=b"3")
    for command in (write, CommitEffects(effects=(write,))):
        assert machine.refuse(command) == "trigger_full"
    machine.do(KvPut(key="other", value=b"3"))
    machine.wait(20)
    assert started(machine) == [1, 2, None]
    machine.do(write)


def test_no_end_of_a_run_is_dropped(monkeypatch):
    monkeypatch.setattr(trigger_outbox, "TRIGGER_WAITING_MAX", 2)
    machine = listen(MachineDriver(), "run", on="pipeline", what="up")
    machine.do(SavePipeline(name="up", jobs=chain("a")))
    runs = [RunId("r-" + digit * 20) for digit in "123"]
    for run in runs:
        machine.do(SubmitSaved(run=run, name="up"))
        machine.do(CancelRun(run=run))
    assert list(machine.state.triggers["p.x"].waiting) == runs


def test_version_12_merges_the_writes_of_a_key():
    machine = listen(MachineDriver(version=12))
    for value in (b"1", b"2"):
        machine.do(KvPut(key="k", value=value))
    assert started(machine) == [2]


@pytest.mark.parametrize("field", ["value", "value if not event.deleted else 'gone'"])
def test_a_string_parameter_gets_the_stored_text(field):
    texts = ['{"a": 2}', '"hi"', " 5 ", "1.10", "é\n", f"[{'1' * 30}]", "x" * KV_VALUE_BYTES_MAX]
    texts += ["null", "NaN", "", "true "] if field == "value" else []
    machine = listen(MachineDriver(), field, wanted=TEXT)
    for text in texts:
        machine.do(KvPut(key="k", value=text.encode()))
    assert started(machine) == texts


@pytest.mark.parametrize(
    ("form", "value", "expected"),
    [
        ("", b"hi", "hi"),
        ("", b"\xff\0", "/wA="),
        ("", b"\0", "AA=="),
        ("byte", b"hi", "aGk="),
        pytest.param("", b"\xff" * 131_070, "/" * 174_760, id="large"),
    ],
)
def test_bytes_arrive_as_text_or_else_in_base64(form, value, expected):
    signature = msgspec.json.encode({"formats": {"got": form} if form else {}})
    machine = listen(MachineDriver(), wanted=TEXT, signature=signature)
    machine.do(KvPut(key="k", value=value, binary=True))
    assert started(machine) == [expected]


@pytest.mark.parametrize(
    ("field", "wanted", "value", "expected"),
    [
        ("value.a", TEXT, '{"a": "hi"}', "hi"),
        ("value.a + 1", Input("int"), '{"a": 2}', 3),
        ("value", Input("int"), '"5"', 5),
        ("value", Input("date"), '"2027-01-09"', "2027-01-09"),
        ("value", Input("string", choices=("prod",)), "prod\n", "prod"),
        ("value", ANY, f"[{'1' * 30}]", f"[{'1' * 30}]"),
        ("value or 'none'", TEXT, "", "none"),
    ],
)
def test_other_uses_read_the_value_as_json(field, wanted, value, expected):
    machine = listen(MachineDriver(), field, wanted=wanted)
    machine.do(KvPut(key="k", value=value.encode()))
    assert started(machine) == [expected]


def test_version_12_refuses_large_parameters():
    machine = listen(MachineDriver(version=12))
    run = RunId("r-" + "1" * 20)
    command = SubmitSaved(run=run, name="p", parameters={"got": "x" * 70_000})
    assert machine.refuse(command) == "too_large"


@pytest.mark.parametrize("when", ["", "event.value > 0"])
def test_a_write_without_a_run_needs_attention_until_the_next_deploy(when):
    machine = listen(MachineDriver(), wanted=Input("int", required=True))
    spec = msgspec.structs.replace(machine.state.triggers["p.x"].spec, when=when)
    machine.do(deploy := SetTriggers(pipeline="p", triggers={"x": spec}))

    def problem_after(*writes):
        machine.wait(10)
        for write in writes:
            machine.do(write)
        for command in commands(machine):
            machine.do(command)
        return problem_of(machine.state.triggers["p.x"])

    assert problem_after(KvPut(key="k", value=b"1"), KvDelete(key="k")) == ""
    assert "key k" in problem_after(KvPut(key="k", value=b"A-1"), KvPut(key="k", value=b"2"))
    assert problem_after(deploy, KvPut(key="k", value=b"3")) == ""
