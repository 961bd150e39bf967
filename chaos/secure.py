"""The first steps in a secure cluster: the tokens that its first master prints, and a login."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path
from typing import NamedTuple

from chaos.control import Member
from chaos.network.namespaces import run


class Tokens(NamedTuple):
    """In the order in which they are printed."""

    master: str
    worker: str
    admin: str


def tokens_of(first: Member) -> Tokens | None:
    """None until all are in its log."""
    found = re.findall(r"--token (\S+)", first.log.read_text())
    return Tokens(*found) if len(found) == len(Tokens._fields) else None


async def log_in(address: str, token: str, *, home: Path) -> Path:
    """Give this process's clients a certificate, and return its folder."""
    os.environ["XDG_CONFIG_HOME"] = str(home / "config")
    await run(sys.executable, "-m", "titan.cli.main", "login", address, "--token", token)
    (roots,) = home.glob("config/**/roots.pem")
    os.environ["TITAN_CREDENTIALS"] = str(roots.parent)
    return roots.parent
