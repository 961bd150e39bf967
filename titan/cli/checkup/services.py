"""Services of systemd that should run here and do not, whoever has installed them."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from titan.cli.checkup.findings import Finding, judged
from titan.cli.checkup.processes import names_other_cluster

TIMEOUT_S: Final = 5.0
_ASKED: Final = "Id,ActiveState,SubState,UnitFileState,ExecMainStatus,ExecStart"


def look(masters: Collection[str] = ()) -> Iterator[Finding]:
    """Those of the machine, then those of this user, except for those of other clusters."""
    if shutil.which("systemctl") is None:
        return
    for manager in ((), ("--user",)):
        words = ["systemctl", *manager, "show", f"--property={_ASKED}", "titan-*.service"]
        try:
            said = subprocess.run(
                words, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
            )
        except subprocess.TimeoutExpired:
            continue
        for block in said.stdout.split("\n\n") if said.returncode == 0 else ():
            unit = dict(line.split("=", 1) for line in block.splitlines() if "=" in line)
            command = unit.get("ExecStart", "").split()
            if unit.get("Id") and not (masters and names_other_cluster(command, masters)):
                yield _finding(unit, " ".join((*manager, "-u")))


def _finding(unit: Mapping[str, str], option: str) -> Finding:
    state, name = unit["ActiveState"], unit["Id"].removesuffix(".service")
    is_wrong = state == "failed" or unit["SubState"] == "auto-restart"  # it ends again and again
    is_off = state == "inactive" and unit["UnitFileState"] == "enabled"  # stopped, or sent away
    return judged(
        f"service {name}",
        f"ended with exit code {unit['ExecMainStatus']}" if is_wrong else state,
        wrong=is_wrong,
        note=is_off,
        remedy=f"check its log: journalctl {option} {name} -n 20"
        if is_wrong
        else "it is enabled but stopped: start it with systemctl start",
    )
