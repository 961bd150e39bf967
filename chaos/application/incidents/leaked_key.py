"""The mail key leaks, and the operator replaces it. No process may keep the old one."""

import psutil

from chaos.application.checks import SECRETS
from chaos.application.site import until
from chaos.application.trial import Trial

NAME = SECRETS["mail"]


def happen(trial: Trial) -> None:
    (leaked,) = _send_mail(trial)
    fresh = f"mail-key-{trial.random.getrandbits(64):x}"
    trial.titan("secrets", "set", NAME, stdin=fresh)
    trial.maybe_kill()
    trial.expect(_send_mail(trial), {fresh}, what="the keys of later mail")

    def are_gone() -> bool:
        holders = {one.pid for one in trial.ledger.entries if one.secrets.get(NAME) == leaked}
        return not any(_has(pid, leaked) for pid in holders)

    until(are_gone, what="the processes with the leaked key to exit")


def _send_mail(trial: Trial) -> set[str]:
    """Return the keys that the calls had. Their processes would stay for a day."""
    count = trial.size(short=2, full=100)
    calls = trial.submit([trial.call("mail.send_newsletter", keep_warm="1d") for _ in range(count)])
    trial.expect(trial.settle(calls), {"COMPLETED": count}, what="the newsletters")
    keys = {call.key for call in calls}
    return {one.secrets[NAME] for one in trial.ledger.entries if one.key in keys}


def _has(pid: int, value: str) -> bool:
    """Another process may have the ID by now."""
    try:
        return psutil.Process(pid).environ().get(NAME) == value
    except psutil.Error:
        return False
