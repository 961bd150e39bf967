"""Apply depends neither on the interpreter nor, from version 7, on the wording of messages."""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Iterator

import pytest

from tests.fsm.driver import MachineDriver, job
from tests.golden.apply_source import ROOT, messages_in, names_in, reachable
from tests.golden.replay import FOLDER
from titan.api.cluster import RaiseVersion
from titan.api.runs import CancelRun, SubmitRun
from titan.api.schedules import TriggerSchedule
from titan.api.security import SetUser
from titan.fsm.kernel.handlers import HANDLERS
from titan.fsm.kernel.outcomes import Applied, Rejected
from titan.master.state.replica import Replica
from titan.master.state.snapshot_stream import framed
from titan.spec import portable
from titan.spec.expressions import parse
from titan.spec.operations import ExpressionError

HEART = "\U0001fa77"  # Unicode 15
FUTURE = "\U00050000"  # unassigned on every Python
METHODS = re.compile(
    "lower|upper|casefold|title|capitalize|swapcase|astimezone|"
    "is(printable|alpha|alnum|digit|decimal|numeric|identifier|lower|upper|title)"
)
STABLE_MODULES = {
    *("titan", "typing", "collections", "itertools", "functools", "contextlib", "operator", "enum"),
    *("bisect", "heapq", "weakref", "hashlib", "hmac", "math", "msgspec", "datetime", "re", "ast"),
    *("fnmatch", "shlex", "difflib", "types", "dataclasses", "string", "zlib"),
}
# Uses that give the same result everywhere, by reason.
REVIEWED = {
    "the argument is a number": """
        api.pipelines.DeletePipeline:int spec.operations._to_float:float spec.operations._to_int:int
        spec.pace.read_pace:int spec.typed_values.TypedFloat:float spec.typed_values.TypedInt:int
        spec.typed_values.typed:repr spec.values._part_of_card:int spec.values.amounts:int
        spec.values.whole:int spec.globs._one_of:int api.base.Command:int api.triggers.SetTriggers:int
        spec.messages.quantity:int""",
    "the text is ASCII": """
        fsm.volumes.folders.origin_of:int fsm.rules.authors.named:int fsm.backlog.phases.phase_of:lower
        fsm.coordination.kv_writes._incr:int fsm.kernel.timers._rate_ms:int fsm.sharing.rates.expire:int
        fsm.kernel.timers._cleanup_ms:int fsm.tasks.cleanups.expire:int
        fsm.kernel.timers._exit_ms:int fsm.cluster.due_timers._exit_is_overdue:int
        fsm.inputs.scans._UNSCANNED:re spec.cache.NAMES_POSITION:re spec.cache.NAMES_PARAMETERS:re
        fsm.jobs.foreach.is_surplus:int fsm.jobs.foreach.is_surplus:isdigit
        spec.durations.seconds_in:float spec.pace._minutes:int spec.objects.began_ms:int
        spec.quoting.shell_syntax._ansi_character:int spec.scalars._TRUTH:lower
        spec.scalars._TRUTH:upper spec.scalars.number_of:int spec.scalars.number_of:float
        spec.byte_sizes.parse_mib:upper spec.byte_sizes.parse_size:upper spec.byte_sizes.parse_size:int
        spec.byte_sizes.parse_size:Decimal calls.plain_outputs._extension:int""",
    "recent characters are masked or skipped": """
        fsm.triggers.events._waiting:int fsm.triggers.events._waiting:isdecimal
        spec.job_texts.is_foreign:re spec.people._UNICODE:unicodedata spec.people._folded:casefold
        spec.problems._composed:normalize spec.values.seconds:isdigit""",
    "it enters neither the state nor a result": """
        api.workers.SetPool:!r fsm.state.records.Pool:!r fsm.snapshot.codec.decode:!r
        fsm.snapshot.freeze.FrozenRuns:id spec.values.raw_bytes:os""",
    "msgspec has validated the input": "spec.typed_values.typed_json:json",
}


def unstable_uses(definition: ast.stmt, module: str) -> Iterator[str]:
    for node in ast.walk(definition):
        match node:
            case ast.FormattedValue(conversion=114):
                yield "!r"
            case ast.Call(func=ast.Name(id="repr" | "int" | "float" | "hash" | "id" as name)):
                yield name
            case ast.Attribute(value=ast.Name(id="portable")):
                pass
            case ast.Attribute(attr=name) if METHODS.fullmatch(name):
                yield name
            case ast.Attribute(value=ast.Name(id="ast"), attr="parse" | "literal_eval" | "unparse"):
                yield "ast"
            case ast.Call(func=ast.Attribute(value=ast.Name(id="re")), args=[_, *_]):
                parts = [names_in(module).get(getattr(one, "id", "")) for one in ast.walk(node)]
                text = " ".join(
                    ast.unparse(one) for one in (node, *parts) if isinstance(one, ast.AST)
                )
                if re.search(r"\\\\[wWdDbB]|\(\?i|IGNORECASE", text) and "re.ASCII" not in text:
                    yield "re"
            case ast.Name(id=name) if isinstance(origin := names_in(module).get(name), tuple):
                if origin[0].partition(".")[0] not in STABLE_MODULES or name == "lru_cache":
                    yield name


def test_apply_uses_nothing_that_differs_between_pythons() -> None:
    found = {
        f"{module.removeprefix('titan.')}.{name}:{use}"
        for (module, name), definition in reachable().items()
        if not module.startswith("titan.spec.portable")
        for use in unstable_uses(definition, module)
    }
    found -= set(" ".join(REVIEWED.values()).split())
    assert not found, f"use titan/spec/portable.py, or add to REVIEWED: {sorted(found)}"


def test_the_messages_that_older_versions_hash_are_unchanged() -> None:
    pinned = json.loads((FOLDER / "messages.json").read_text())
    present = {text for definition in reachable().values() for text in messages_in(definition)}
    assert [text for text in pinned if text not in present] == [], "see titan/fsm/DESIGN.md"


def test_every_version_gate_is_in_the_table() -> None:
    gate = re.compile(
        r"^\w*SINCE\w*(: \w+)? =|"
        r"(version|version\(\)|version_of\(\w+\)|reads|\.rules) [<>]=? (?:[2-9]|\d\d)\b"
    )
    found = [
        f"{path.relative_to(ROOT)}: {line.strip()}"
        for path in (ROOT / "titan").rglob("*.py")
        for line in path.read_text().splitlines()
        if gate.search(line)
    ]
    assert found == [], "add a row to titan/spec/version_gates.py"


@pytest.mark.parametrize(("version", "digests"), [(6, 3), (7, 2)])
@pytest.mark.parametrize(
    ("command", "outcome"),
    [
        (CancelRun(run="r-1"), Rejected),
        (TriggerSchedule(name="s"), lambda code, why: Applied([code, "", why])),
    ],
)
def test_the_digest_covers_codes_and_only_older_versions_cover_messages(
    monkeypatch: pytest.MonkeyPatch, version: int, digests: int, command, outcome
) -> None:
    found = []
    for result in (outcome("a", "old words"), outcome("a", "new words"), outcome("b", "old words")):
        monkeypatch.setitem(HANDLERS, type(command), lambda *_, result=result: result)
        machine = MachineDriver(version=version)
        for _ in range(2):  # a repeat gets the stored message
            assert machine.apply(command, client="c", request=1) == result
        found.append(machine.state.digest)
    assert found[0] != found[2]
    assert len(set(found)) == digests


def test_an_old_digest_that_depends_on_python_is_not_compared_until_version_7() -> None:
    def compared(machine: MachineDriver) -> bytes:
        replica = Replica()
        replica.restore(framed(machine.machine.freeze()))
        return replica.digest

    ours, theirs = MachineDriver(version=6), MachineDriver(version=6)
    theirs.state.digest = b"?" * 32
    for machine in (ours, theirs):
        machine.refuse(SetUser(name="ann", role="größe\u200b"))
        assert compared(machine)
        machine.refuse(SetUser(name="ann", role=HEART))
        assert not compared(machine)
        machine.do(RaiseVersion(version=7))
    assert compared(ours) == compared(theirs) != b""


def test_recent_characters_are_accepted_from_version_7_only() -> None:
    jobs = (job("a", when=f"params.a{FUTURE} == '{HEART}'"),)
    run = SubmitRun(run="r-1", name="r", jobs=jobs, parameters={f"a{FUTURE}": HEART})
    for command in (SetUser(name=FUTURE, role="viewer"), run):
        MachineDriver(version=7).do(command)
        MachineDriver(version=6).refuse(command)  # and not from a cache


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("lower('GRÖẞE ΟΔΟΣ \ua7cb')", "größe οδος \ua7cb"),
        ("upper('ä\u0264')", "Ä\u0264"),
        ("int('٤٢')", 42),
        ("item.商品・名", 1),
        (f"'{HEART}\U00017000\\U00017001\\N{{BULLET}}'", f"{HEART}\U00017000\U00017001•"),
        ("'\\d'", "\\d"),
    ],
)
def test_expressions_follow_unicode_14(text: str, value: object) -> None:
    assert parse(text).value({"item": {"商品・名": 1}}) == value


@pytest.mark.parametrize("text", ["int('\U00011f51')", "float('\U00011f51')", "'\\N{PINK HEART}'"])
def test_recent_digits_and_character_names_are_errors(text: str) -> None:
    expression = parse(text)
    with pytest.raises(ExpressionError):
        expression.value({})


def test_a_surrogate_escape_does_not_enter_the_state() -> None:
    machine = MachineDriver()
    run = machine.submit([job("a")], labels={"k": r"${{ '\ud83d\ude00' }}"})
    assert machine.run(run).labels.get("k", "").isascii()
    assert list(machine.machine.freeze())


def test_quoting_shows_recent_characters_and_escapes_invisible_ones() -> None:
    assert (
        portable.quoted(f"{HEART}\u202e\ufdd0\\U0001fa77") == rf"'{HEART}\u202e\ufdd0\\U0001fa77'"
    )


@pytest.mark.parametrize(
    "url",
    ["HTTPS://a.b:8/x@y?z", "http://u:p@[::1]:80", "s3://u@b", "http://:80", "http://a:0", "a/b"],
)
def test_ordinary_urls_are_split_as_before(url: str) -> None:
    found = portable.split_url(url)
    has_host = portable.has_host(found)
    with portable.legacy():
        assert (portable.split_url(url), portable.has_host(found)) == (found, has_host)


def test_letters_that_unicode_17_has_changed_keep_their_case():
    assert portable.upper("a\ua7d3\ua7d5 \ua7d2") == "A\ua7d3\ua7d5 \ua7d2"
    assert portable.lower("AΣ\u0295 \u0295Σ \u0264") == "a\u03c3\u0295 \u0295ς \u0264"
