"""Jobs that take all the CPUs and the disk of their nodes cost the masters no election."""

import json

import pytest

from tests.installed.conftest import installation, open_folder  # noqa: F401
from tests.installed.test_three_machines import LINE, lan, wait_for  # noqa: F401

pytestmark = pytest.mark.timeout(600)

BUSY = """
for n in $(seq $((32 * $(nproc)))); do timeout 20 sh -c 'while :; do :; done' & done
for n in 1 2; do timeout 20 dd if=/dev/zero of=$n bs=64k count=4096 oflag=dsync & done
wait; rm 1 2
"""
PIPELINE = json.dumps({"jobs": [{"id": name, "command": BUSY} for name in "xyz"]})


def test_busy_jobs_do_not_move_the_leader(lan):  # noqa: F811
    a, b, c = lan.machines("a b c")
    printed = a.start(LINE).shows(rf"{LINE} --token \S+")
    for machine in (b, c):
        machine.start(printed)
    wait_for(a, masters=3, workers=3)

    def terms():
        status = json.loads(a.run("titan cluster status --json"))
        return [master["term"] for master in status["masters"]]

    before = terms()
    (a.folder / "root" / "work").mkdir()
    (a.folder / "root" / "work" / "busy.yaml").write_text(PIPELINE)
    a.run("titan run work/busy.yaml")
    assert terms() == before
