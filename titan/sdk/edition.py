"""The edition that this program follows. Its calls and steps, and the jobs that it submits, inherit it."""

from __future__ import annotations

import contextlib
import sys
from typing import Final

from titan.errors import TitanError
from titan.project.edition import choose_edition, current_edition, follows_contract
from titan.sdk.user_code import loaded_code  # noqa: F401 - it notes the directory and variables now

__all__ = ["current_edition", "follows_contract", "prepare_process", "use_edition"]

IMPORT_WATCHER: Final = "titan.compat.calls.imports"


def use_edition(edition: int) -> None:
    """Chooses the edition of a lone script or notebook. Call it right after the import.

        from titan.sdk import use_edition

        use_edition(3)

    It applies to the whole process, and to the calls and jobs that the process submits afterwards.
    It takes precedence over `edition` under `[tool.titan]`, where a project sets its edition.

    Raises `UserError` for an unknown edition.
    """
    choose_edition(edition)
    if follows_contract() and (adapters := sys.modules.get("titan.compat.agents.entry")):
        adapters.undo_preparations()
    prepare_process()


def prepare_process() -> None:
    """Start or stop watching the program's imports, which only editions 1 and 2 need."""
    # A submission reports an invalid edition. A script that is about to call `use_edition` must not
    # depend on `titan.compat`.
    with contextlib.suppress(TitanError, ModuleNotFoundError):
        if not follows_contract():
            from titan.compat.calls import imports

            imports.watch()
        elif watcher := sys.modules.get(IMPORT_WATCHER):
            watcher.unwatch()
