"""Scripts that submit their own functions without `if __name__ == "__main__":`.

A worker imports such a script to find the function, would submit the work once more, and fails the job.
It is refused where it is submitted, but only when that is certain: a statement at the top of the file, with
no condition before it, calls Titan itself.
"""

from __future__ import annotations

import ast
import sys
import threading
from importlib.util import decode_source
from pathlib import Path
from types import FrameType
from typing import Final

from titan.common import syntax_trees
from titan.errors import UserError
from titan.sdk.user_code.main_guard import _HINT

_SDK: Final = str(Path(__file__).parents[2] / "sdk")


_CONDITIONS: Final = (ast.BoolOp, ast.IfExp, ast.comprehension)


def check_guard(script: Path) -> None:
    """Raise `UserError` when importing the script would submit what it submits now."""
    frame = _submitting(script)
    if frame is None or not is_done_on_import(decode_source(script.read_bytes()), frame.f_lineno):
        return
    raise UserError(
        f"{script.name}, line {frame.f_lineno}, submits functions of this file whenever the file is "
        "imported, and workers import it to find them",
        hint=_HINT,
    )


def _submitting(script: Path) -> FrameType | None:
    """The frame of the script's own top level, if it has just called the SDK.

    The client works in a thread of its own meanwhile, so it is the main thread's frames that count.
    """
    frame = sys._current_frames().get(threading.main_thread().ident or 0)
    below: FrameType | None = None  # what `frame` has called
    while frame is not None:
        if (
            frame.f_code.co_name == "<module>"
            and Path(frame.f_code.co_filename).resolve() == script
        ):
            is_ours = below is not None and below.f_code.co_filename.startswith(_SDK)
            return frame if is_ours else None
        below, frame = frame, frame.f_back
    return None


def is_done_on_import(source: str, line: int) -> bool:
    """Whether whoever imports the source is certain to run the statement in that line."""
    body = syntax_trees.parse(source).body
    while True:
        here = [one for one in body if one.lineno <= line <= (one.end_lineno or one.lineno)]
        if not here:
            return True  # the head of a block, such as `with client.submit(…)`
        match here[0]:
            case ast.With(items=items, body=inner) if "suppress" not in ast.unparse(items[0]):
                body = inner
            case ast.Expr() | ast.Assign() | ast.AnnAssign():
                return not any(isinstance(one, _CONDITIONS) for one in ast.walk(here[0]))
            case _:
                return False
