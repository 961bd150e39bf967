"""Records the unfinished Python work of a release, for all later ones to finish.

Run `python tests/golden/python/record.py COMMIT`. That release runs the programs of `project` until each
is queued or killed, and pauses their runs. Its master's data directory becomes `COMMIT.tar.xz`.
With the further argument `edition_3`, that folder's files are copied over the project.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
# The master lives in 2020, so that every test opens the records years after they were written.
OLD_MASTER = """
import runpy, time
real_ns = time.time_ns
back_ns = real_ns() - 1_600_000_000 * 10**9
time.time_ns = lambda: real_ns() - back_ns
time.time = lambda: time.time_ns() / 1e9
runpy.run_module("titan.cli.main", run_name="__main__")
"""


def main(commit: str, *overlays: str) -> None:
    """Unpack the release in a temporary folder, and run `record` with it."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        sources = subprocess.check_output(["git", "archive", commit, "titan"], cwd=HERE.parents[2])
        subprocess.run(["tar", "x"], input=sources, cwd=folder, check=True)
        for programs in "project", *overlays:
            shutil.copytree(HERE / programs, folder / "project", dirs_exist_ok=True)
        (folder / "old_master.py").write_text(OLD_MASTER)
        (folder / "venv").symlink_to(sys.prefix)  # the records must not name the checkout
        variables = {"PYTHONPATH": name, "HOME": name, "PATH": f"{name}/venv/bin:/usr/bin:/bin"}
        recorder = shutil.copy(__file__, folder)
        subprocess.run(["python", recorder], cwd=folder / "project", env=variables, check=True)
        data = folder / "cluster/master-1"
        with tarfile.open(HERE / f"{commit}.tar.xz", "w:xz") as archive:
            for path in sorted(filter(Path.is_file, data.rglob("*"))):
                assert os.fsencode(HERE.parents[2]) not in path.read_bytes(), path
                archive.add(path, path.relative_to(data))


def record() -> None:
    """Run the programs on a cluster of the release."""
    from titan.cli.local import LocalCluster, quiet_ports
    from titan.sdk import TitanClient

    def titan(command: str) -> None:
        subprocess.run([sys.executable, "-m", "titan.cli.main", *command.split()], check=True)

    def is_interrupted() -> bool:
        failed = [run for run in client.list_runs() if run.over]
        assert not failed, client.fetch_logs(client.jobs.list(failed[0].id)[0].id, failed[0].id)
        return len(client.list_pauses()) == 4 and not client.list_workers()[0].running

    cluster = LocalCluster(HERE / "cluster", masters=1, workers=1, slots=2, ports=quiet_ports(1))
    cluster.masters[0].module = "old_master"
    options = "--container-engine", "none", "--env", "PYTHONPATH"
    cluster.workers[0] = cluster.workers[0].with_options(*options)
    os.environ["TITAN_MASTERS"] = cluster.addresses[0]
    cluster.start()
    try:
        client = TitanClient()
        while not (HERE / "cluster/worker-1").exists() or not client.list_workers():
            time.sleep(1)
        has_edition_3 = Path("pyproject.toml").exists()
        titan(f"pipelines save {'billing' if has_edition_3 else 'shop'}.py:billing")
        client.submit_saved_dag("billing", parameters={"day": "2020-01-01", "is_killed": True})
        for name in "steps", "agent", "graph":
            titan(f"run --detach --retries 1 --name {name} {name}.py")
        while not is_interrupted():
            time.sleep(1)
        client.pause(pipeline="calls")
        subprocess.run([sys.executable, "calls.py"], check=True)
        if has_edition_3:
            for name in "fetch", "price", "total":
                client.pause(pipeline=name)
            subprocess.run([sys.executable, "detached.py"], check=True)
    finally:
        cluster.stop()


if __name__ == "__main__":
    main(*sys.argv[1:]) if sys.argv[1:] else record()
