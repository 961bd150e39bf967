"""Keeps peers on this machine: by default some report their use, or ask which cloud they are in."""

from __future__ import annotations

from pathlib import Path


def environment(home: Path) -> dict[str, str]:
    """The variables for that, with `home` as the home folder."""
    # Without this file Ray asks the metadata services of clouds, even with its statistics off.
    (home / "ray_bootstrap_config.yaml").write_text("{}")
    return {
        "HOME": str(home),
        "RAY_USAGE_STATS_ENABLED": "0",
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # keeps it on loopback, on Linux too
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        "DO_NOT_TRACK": "1",
    }
