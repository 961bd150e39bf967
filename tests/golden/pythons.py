"""Checks that other Pythons apply logs as this one does: `python -m tests.golden.pythons PYTHON …`.

Each replays all recordings and a log full of recent Unicode, and runs `titan.spec.portable` over every
plane of Unicode that is in use. It needs Titan's dependencies.
"""

from __future__ import annotations

import hashlib
import json
import re
import subprocess
import sys
from typing import Any, Final

import msgspec

from tests.fsm.driver import MachineDriver, gate, job
from tests.golden.replay import FOLDER, replay_folder
from titan.api.backups import PlanBackups
from titan.api.commands import VERSION
from titan.api.gates import DecideGate
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.runs import SubmitRun
from titan.api.security import SetUser
from titan.api.workers import SetPool
from titan.spec import portable
from titan.spec.model import Input
from titan.spec.people import person

TEXTS: Final = (
    "größe",
    "eu\U0001fa77",  # Unicode 15: an emoji,
    "\U00011f51",  # a digit,
    "a\U00031350",  # a letter,
    "a\U0001e030",  # a letter with a compatibility form,
    "a\u0301\U00010efd",  # a combining mark,
    "\\N{PINK HEART}",  # a name
    "商品・名",  # valid in an identifier from 15.1
    "\ua7cb",  # Unicode 16: a capital letter,
    "\u0264",  # its much older small letter,
    "\U00010d41",  # a digit
    "a[::1]",  # a host that only older releases of urllib accept
)
CONDITIONS: Final = (
    "lower(params.text) == params.text",
    "upper(params.text) == params.text",
    "int(params.text) == 1",
    "float(params.text) == 1",
    "params[params.text]",
    "params.{0} == 1",
    "len('{0}') == 1",
)


def recent_unicode(*, version: int = VERSION) -> MachineDriver:
    """A machine that has received each text wherever apply examines text."""
    machine = MachineDriver(version=version)

    def send(command: Any) -> None:
        machine.apply(command, client="c", request=len(machine.log), who="ann")
        machine.wait(1)  # opens gates and evaluates conditions

    form = {"region": Input(choices=("eu", "us")), "count": Input(type="int")}
    send(SavePipeline(name="p", jobs=(job("a"),), inputs=form))
    for text in TEXTS:
        send(SetUser(name=text, role="viewer"))
        send(SetPool(name="p", provider="webhook", url=f"https://{text}/", secret="s"))
        send(PlanBackups(to=f"s3://{text}/", every_ms=3_600_000))
        for name in (*form, text):
            run = machine.submit([gate("ship", form=form)])
            machine.wait(1)  # opens gates and evaluates conditions
            send(
                DecideGate(run=run, gate="ship", decision="approve", by=text, answers={name: text})
            )
            send(SubmitSaved(run=f"r-{len(machine.log)}", name="p", parameters={name: text}))
        for condition in CONDITIONS:
            jobs, given = (job("a", when=condition.format(text)),), {"text": text, text: 1}
            send(SubmitRun(run=f"r-{len(machine.log)}", name=text, jobs=jobs, parameters=given))
    return machine


def _text_operations() -> dict[str, Any]:
    chars = [
        chr(code) for code in (*range(0xD800), *range(0xE000, 0x40000), *range(0xE0000, 0xE1000))
    ]
    text = "".join(chars)
    masked = portable.masked(text)
    in_use = chars[:0x20000]  # later planes have neither case nor combining marks
    return {
        "quoted": portable.quoted(text),
        "lower": portable.lower(" ".join(f"aΣ{char} aΣ{char}a" for char in in_use)),
        "upper": portable.upper(text),
        "person": person(" ".join(f"a\u0301{char}" for char in in_use)),
        "printable": bytes(map(str.isprintable, masked)),
        "classes": [re.findall(kind, masked) for kind in (r"\w+", r"\d+")],
        "whitespace": [re.findall(r"\s", text), text.split(), text.splitlines()],
    }


def results() -> dict[str, str]:
    """A hash of each result on this Python."""
    found = _text_operations()
    found["recent Unicode"] = list(recent_unicode().machine.freeze())
    for path in sorted(FOLDER.glob("v*/expected.json")):
        found[path.parent.name] = replay_folder(path.parent)
    return {name: hashlib.sha256(msgspec.msgpack.encode(found[name])).hexdigest() for name in found}


def main(pythons: list[str]) -> int:
    """Print one line per Python; 1 if any differs."""
    ours, failed = results(), False
    code = "import json, tests.golden.pythons as it; print(json.dumps(it.results()))"
    for python in pythons:
        theirs = json.loads(subprocess.check_output([python, "-c", code], cwd=FOLDER.parents[1]))
        different = ", ".join(name for name in ours if ours[name] != theirs[name])
        failed |= bool(different)
        version = subprocess.check_output([python, "--version"], text=True).strip()
        verdict = f"differs in {different}" if different else f"all {len(ours)} results are equal"
        sys.stdout.write(f"{version}: {verdict}\n")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) if sys.argv[1:] else __doc__)
