"""An upgrade from an older release under a backlog, its rollback, and the upgrade for good.

It happens first, and only with --upgrade-from. The operator does what `titan cluster upgrade` names.
"""

import json
import threading
from collections.abc import Sequence
from pathlib import Path

from chaos.application.checks import Call
from chaos.application.runbook import deliveries, follow
from chaos.application.site import MASTERS, PATIENCE_S, SLOTS, WORKERS, until
from chaos.application.trial import Trial
from chaos.joins import Broken
from titan.wire.messages import MasterInfo

PAGE = Path(__file__).parents[3] / "docs/operate/upgrades.md"
_UPGRADE = "titan cluster upgrade"


def happen(trial: Trial) -> None:
    site, before = trial.site, _version(trial)
    older, site.python = site.python, trial.python
    backups = str(site.home / "backups")
    trial.titan("cluster", "backups", "create", "--to", backups)
    calls = _walk(trial, _UPGRADE, python=trial.python, last="finalize")
    calls += _walk(trial, f"{_UPGRADE} --rollback", python=older, last="none")
    calls += _walk(trial, _UPGRADE, python=trial.python, last="finalize")
    trial.expect(_version(trial), before, what="the held version")
    follow(trial, "titan cluster finalize", page=PAGE)
    trial.expect(
        _version(trial), max(one.supports for one in _masters(trial)), what="the final version"
    )
    trial.restart_shop()
    trial.expect(trial.settle(calls), {"COMPLETED": len(calls)}, what="the backlog")
    repeated = [call.id for call in calls if len(trial.ledger.of(call.key)) != 1]
    trial.expect(repeated, [], what="the deliveries that did not run exactly once")


def _walk(trial: Trial, command: str, *, python: str, last: str) -> list[Call]:
    """Replace each machine once, in the order that the command names."""

    def named() -> dict[str, str]:
        step: dict[str, str] = json.loads(trial.titan(*command.split()[1:], "--json"))["next"]
        return {} if step["action"] == "wait" else step

    trial.say(follow(trial, command, page=PAGE))
    calls: list[Call] = []
    left = {*MASTERS, *WORKERS}
    names = {address: name for name, address in trial.site.masters.items()}
    while (step := until(named, what="the next step", every_s=1))["action"] != last:
        name = names.get(step["machine"]) or trial.client.workers.get(step["machine"]).name
        if name not in left:
            raise Broken(f"{name} was named again: {step['text']}")
        left.remove(name)
        trial.say(f"  {step['text']}")
        calls += _replace_under_backlog(trial, name, python=python)
    trial.expect(left, set(), what=f"the machines that `{command}` has left out")
    return calls


def _replace_under_backlog(trial: Trial, name: str, *, python: str) -> list[Call]:
    """Deliveries run and wait in the queue until the machine is back."""
    is_back, is_running = threading.Event(), threading.Event()

    def hold(task: str) -> bool:
        if not task.endswith("deliver"):
            return False
        is_running.set()
        return not is_back.wait(PATIENCE_S)

    trial.ledger.refuses = lambda entry: hold(entry.task)
    calls = deliveries(trial, trial.size(short=len(WORKERS) * SLOTS + 1, full=200))
    until(is_running.is_set, what="a running delivery")
    since = {one.name: one.version for one in trial.client.workers.list()}
    trial.site.replace(name, python=python)
    if name in WORKERS:
        until(lambda: trial.client.workers.get(name).version != since[name], what=f"{name}")
    trial.leader()
    is_back.set()
    return calls


def _masters(trial: Trial) -> Sequence[MasterInfo]:
    return trial.client.cluster.status().masters


def _version(trial: Trial) -> int:
    return max(one.cluster_version for one in _masters(trial))
