"""Which processes of calls are forked from a warm interpreter that has imported Titan."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from typing import Final

from titan.exec.isolation.context import ProcessContext
from titan.exec.launch.command_line import LIBRARY, PACKAGE_ROOT
from titan.spec import fast_paths

PRELOAD: Final = (
    f"import sys; sys.path.append({PACKAGE_ROOT!a}); "
    f"from titan.exec.functions.import_path import borrow; borrow({PACKAGE_ROOT!a}, {LIBRARY!a}); "
    "from titan.exec.functions import preloaded"
).encode()


def may_fork(context: ProcessContext, env: Mapping[bytes, bytes]) -> bool:
    """Tell whether a fork will do. `env` is that of its launch.

    A warm interpreter has the worker's rights, which only its forks give up. For a job of another user,
    it must therefore be the worker's own Python, and not an environment that a job has built.
    """
    spec, python = context.order.spec, context.python
    if spec.isolation != "process" or python.has_project or not fast_paths.WARM_PYTHON.allows(spec):
        return False
    is_own = env.get(b"TITAN_BASE_PYTHON") == os.fsencode(sys.executable)
    return context.user is None or (is_own and python.setup is None)
