"""A file beside `$TITAN_OUTPUT` that exists while the job's worker cannot reach the cluster.

Clients inside the job keep retrying while it exists, so that an outage which the attempt survives does not
fail the job. That folder is also visible in sandboxes and containers.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

NAME: Final = "disconnected"


def is_worker_disconnected() -> bool:
    """Whether this process is a job whose worker has no leader."""
    output = os.environ.get("TITAN_OUTPUT")
    return output is not None and os.access(Path(output).parent / NAME, os.F_OK)
