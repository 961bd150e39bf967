"""The edition that this program follows. Its calls and steps, and the jobs that it submits, inherit it."""

from __future__ import annotations

import contextlib
import sys

from titan.errors import TitanError
from titan.project.edition import choose_edition, current_edition, follows_contract
from titan.sdk.graph import imports

__all__ = ["current_edition", "follows_contract", "prepare_process", "use_edition"]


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
    with contextlib.suppress(TitanError):  # a submission reports an invalid edition
        if follows_contract():
            imports.unwatch()
        else:
            imports.watch()
