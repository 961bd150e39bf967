"""The hold of `titan cluster upgrade`, and the releases of cluster versions.

The hold must reach the first upgraded master through older masters, and survive a rollback to them. So
it is an entry among the barred holders, which they store and only an admin can change: the next cluster
version is barred. No machine has such a name. `titan/master/duties/version_upgrade.py` obeys it.
"""

from __future__ import annotations

from typing import Final

RELEASES: Final = {11: "0.6.0", 12: "0.7.0", 13: "0.8.0"}


def hold_of(version: int) -> str:
    """Return the barred holder that keeps a cluster at this version."""
    return f"version/{version + 1}"
