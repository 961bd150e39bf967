"""Checks whether jobs on this machine can read the keys of a secure cluster's master or worker."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence

from titan.cli.checkup.findings import Finding, judged
from titan.cli.checkup.processes import MASTER, Process
from titan.files.data_folders import CREDENTIALS


def look(processes: Sequence[Process]) -> Iterator[Finding]:
    """One finding for each worker of a secure cluster that runs jobs without isolation."""
    for worker in processes:
        if worker.job_uid is None or not os.access(worker.data / CREDENTIALS, os.F_OK):
            continue
        masters = (one for one in processes if one.kind == MASTER)
        exposed = next((one for one in (*masters, worker) if _owns(worker.job_uid, one)), None)
        found = "cannot read the data of a master or of the worker"
        if exposed is not None:
            effect = "act as an admin" if exposed.kind == MASTER else "see other namespaces' files"
            found = f"can read the {exposed.kind}'s data in {exposed.data}, and so {effect}"
        yield judged(
            f"jobs of the worker in {worker.data}",
            found,
            note=exposed is not None,
            remedy="use separate Unix users (`titan install --separate-users`, or titan-separate-users "
            "with the Debian package), or start the worker with --run-as or --require-isolation",
        )


def _owns(uid: int, process: Process) -> bool:
    try:
        return uid in (0, process.data.stat().st_uid)
    except OSError:  # hidden even from the user of this check
        return uid == 0
