"""A released cluster version never gains, loses or moves a gate. Run this module to record a release."""

import json
from pathlib import Path

from tests.wire.test_fields import RELEASED
from titan.api.commands import VERSION
from titan.spec.version_gates import RULES_VERSIONS, Since

RECORD = Path(__file__).with_name("gates.json")
GATES = {name: version for name, version in vars(Since).items() if not name.startswith("__")}


def test_released_versions_have_exactly_their_recorded_gates():
    released = {name: version for name, version in GATES.items() if version <= RELEASED["version"]}
    assert released == json.loads(RECORD.read_text()), "a new gate needs the open cluster version"


def test_no_released_version_gains_rules_for_declarations():
    assert [one for one in RULES_VERSIONS if one <= RELEASED["version"]] == [1, 2, 3, 4, 5, 6, 7]


def test_every_gate_opens_in_this_build():
    assert max(GATES.values()) <= VERSION


if __name__ == "__main__":
    RECORD.write_text(json.dumps(GATES, indent=1) + "\n")
