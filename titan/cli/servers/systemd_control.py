"""Where the files of a systemd service lie, and how `titan install` asks its systemd."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import NamedTuple

from titan.cli.servers import layout
from titan.errors import UserError
from titan.files.lasting_folders import user_data_folder


class Place(NamedTuple):
    """Where the files of a service lie."""

    units: Path
    settings: Path
    data: Path
    is_own: bool  # a person's, and not the system's

    @property
    def systemctl(self) -> tuple[str, ...]:
        """How its systemd is asked."""
        return ("systemctl", "--user") if self.is_own else ("systemctl",)


def place_of(name: str, *, is_own: bool) -> Place:
    """Return the place of a person's service, or of the system's."""
    if not is_own:
        return Place(layout.UNITS, layout.settings_of(name), layout.data_of(name), is_own=False)
    settings = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    return Place(
        settings / "systemd/user", settings / "titan" / f"{name}.env",
        user_data_folder() / name, is_own=True,
    )  # fmt: skip


def systemctl(place: Place, *words: str) -> None:
    """Run that command. Raises `UserError` with the service's last words."""
    done = subprocess.run([*place.systemctl, *words], capture_output=True, text=True, check=False)
    if done.returncode:
        causes = f"{done.stderr.strip()}\n{last_words(place, words[-1])}".strip()
        raise UserError(
            f"{' '.join((*place.systemctl, *words))} failed: {causes}",
            hint=f"journalctl {'--user ' if place.is_own else ''}-u {words[-1]} -n 20",
        )


def last_words(place: Place, name: str) -> str:
    """Return the last lines that a service itself has written to the journal."""
    field = "_SYSTEMD_USER_UNIT" if place.is_own else "_SYSTEMD_UNIT"
    command = ["journalctl", "--quiet", "--output=cat", "--lines=2", f"{field}={name}.service"]
    try:
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
    except OSError:
        return ""
