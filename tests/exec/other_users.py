"""What tests of `--run-as` need of the checkout."""

import os
import stat
from pathlib import Path

import pytest

import titan

_CLOSED = [one for one in Path(titan.__file__).parents if not one.stat().st_mode & stat.S_IXOTH]
needs_open_checkout = pytest.mark.skipif(
    bool(_CLOSED),
    reason=f"other users cannot enter {', '.join(map(str, _CLOSED))}, which holds Titan",
)


def why_no_job_users() -> str:
    """Return why a worker cannot use `--run-as` here, or "" if it can."""
    if os.geteuid():
        return "only root can run jobs as somebody else"
    return needs_open_checkout.kwargs["reason"] if _CLOSED else ""
