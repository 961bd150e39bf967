"""The line that installs a master's Titan on a machine that has only Python.

The machine knows no CA yet, so it downloads without checking the server, and runs the script only if its
SHA-256 is the one in the line. The script has the digests of all that it downloads in turn. Nothing that
the cluster stores or sends can therefore change what a line installs, and the token leaves the machine only
later, for a master with the CA that the token names.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from titan.config import as_typed

# -I keeps modules in the current folder from running as root.
_PYTHON: Final = (
    "python3 -I -c 'import sys,ssl,hashlib,urllib.request as r;sys.tracebacklimit=0;u=sys.argv[1];"
    "s=r.urlopen(u,timeout=60,context=ssl._create_unverified_context()).read();"
    "exec(s) if hashlib.sha256(s).hexdigest()==u[-64:] else "
    'sys.exit("error: the download has another SHA-256")\''
)
MACHINES: Final = ("master", "worker")  # roles of tokens
FOR_PEERS: Final = "first peers"  # the name of a master token that ends once they have all joined


def install_line(url: str, *, token: str = "") -> str:
    """`url` ends in the script's digest. With a join token, the machine also joins or logs in."""
    needs_root = token.startswith(tuple(f"titan-join-{role}-" for role in MACHINES))
    quoted = f"'{url}'" if "[" in url else url
    return f"{'sudo ' if needs_root else ''}{_PYTHON} {quoted} {token}".rstrip()


def first_lines(url: str, *, master: str, worker: str, admin: str) -> tuple[str, ...]:
    """What a new cluster prints for its three tokens."""
    return (
        "On a machine that has only Python, one line installs this Titan and adds a master:",
        f"  {install_line(url, token=master)}",
        "or adds a worker:",
        f"  {install_line(url, token=worker)}",
        "or logs in the first admin, on a laptop:",
        f"  {install_line(url, token=admin)}",
    )


def node_lines(
    peers: Sequence[str], *, master: str, worker: str, admin: str, program: str = "titan"
) -> tuple[str, ...]:
    """What the first node of a new cluster prints. `master` is "" if the others have their token."""
    listed, others = as_typed(peers), as_typed(peers[1:]).replace(",", ", ")
    for_peers = (f"On {others}:", f"  {program} node --peers {listed} --token {master}")
    return (
        "This is a new, secure cluster. The following lines are valid for one day.",
        *(for_peers if master and others else ()),
        "On further machines that run jobs:",
        f"  {program} worker --masters {listed} --token {worker}",
        "On a laptop, where `titan ui` then opens the dashboard:",
        f"  titan login {listed} --token {admin}",
    )
