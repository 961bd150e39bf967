"""Scripts that were written for Titan v1 run as they are: client, jobs, and the folder that jobs share."""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path

import pytest

from tests.cluster import forks
from tests.cluster.cluster import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

JOBS = {
    "produce.py": """
import json, sys
from titan_sdk import TitanClient
assert sys.argv[1:] == ['{"lr":0.1}', "it's"], sys.argv
open("data.csv", "w").write("7 rows")          # the next job reads it: one folder for all
if TitanClient().store_put("count", 7) == "OK":
    print("stored")
else:
    sys.exit(1)
""",
    "consume.py": """
from titan_sdk.titan_sdk import TitanClient
print(open("data.csv").read(), TitanClient().store_get("count"))
""",
    "server.py": """
import http.server, os
at = "127.0.0.1", int(os.environ["TITAN_PORT"])
http.server.HTTPServer(at, http.server.BaseHTTPRequestHandler).serve_forever()
""",
    "agent/main.py": "import helper; print(helper.word)",
    "agent/helper.py": "word = 'packed'",
    "count.sh": "wc -w < data.csv",
    "drop_tables.py": "raise SystemExit('it must not run')",
    "again.yaml": "jobs: [{id: again, command: test $TITAN_ATTEMPT_NUMBER = 4, retry_backoff: 0}]",
    "flow.yaml": """
jobs: [{id: y, command: 'true'}, {id: web, type: service, file: server.py, port: 0}]
""",
}
SCRIPT = """
import json, sys, time
from titan_sdk import TITAN_HOST, TITAN_PORT, TitanClient, TitanJob

def until(job, *states):
    for _ in range(300):
        if client.get_job_status(job) in states:
            return client.get_job_status(job)
        time.sleep(0.1)
    raise SystemExit(f"{job} is {client.get_job_status(job)}")

client = TitanClient()
assert client.get_job_status("DAG-nobody") == "NULL" and client.fetch_logs("nobody") == ""
first = TitanJob("DAG-first", "produce.py", args='{"lr":0.1} it\\'s', requirement="V1")
second = TitanJob("second", "consume.py", parents=["DAG-first"], requirement="V1", hitl_message="ok?")
third = TitanJob("third", "consume.py", parents=["second"], requirement="V1")
answer = client.submit_dag("v1", [first, second, third])
assert "ERROR" not in answer and json.dumps({"r": answer}) == '{"r": "DAG_ACCEPTED"}'
until("DAG-hitl-gate-second", "WAITING")
assert client.store_put("titan:hitl:status:hitl-gate-second", "APPROVED") == "OK"
assert until("third", "COMPLETED", "FAILED", "DEAD") == "COMPLETED", client.fetch_logs("third")
assert client.fetch_logs("second") == "7 rows 7\\n", client.fetch_logs("second")

client.submit_job(TitanJob("count", "count.sh", "RUN_PAYLOAD", None, None, 0, False, 1, 0, False, "V1"))
assert until("count", "COMPLETED") and client.fetch_logs("count") == "2\\n"
if any("sandbox" in one.capabilities for one in client.workers.list()):
    client.submit_job(TitanJob("boxed", script_content="import titan_sdk", isolation="sandbox"))
    until("boxed", "COMPLETED")
assert client.store_put("settings", {"a": None}) == "OK"
assert client.submit_yaml("flow.yaml", wait=True, poll_interval=0.1) is True
assert client.stop_service("DAG-web") == "STOPPED: DAG-web"
again = client.submit_yaml("again.yaml")
assert again.wait(60) == "COMPLETED" and client.jobs.get("again").attempts == 4
assert client.store_sadd("seen", "a") == 1 and client.store_smembers("seen") == ["a"]

assert client.upload_project_folder("agent") == "UPLOAD_SUCCESS"
client.submit_job(TitanJob("packed", "agent.zip/main.py", is_archive=True))
assert until("packed", "COMPLETED", "FAILED", "DEAD") == "COMPLETED", client.fetch_logs("packed")

assert client.deploy_script("drop_tables.py") == "DEPLOY_SUCCESS"
assert client.upload_file("missing").startswith("ERROR")
assert client.fetch_artifact("drop_tables.py", "fetched.py") is True
assert client.publish_artifact("model", "produce.py") is True and client.get_artifact("none") is False

client.submit_job(TitanJob("srv", "server.py", job_type="SERVICE", port=0))
until("srv", "COMPLETED")      # it answers
client.stop_service("srv")
print("ALL PASSED")
"""


async def test_scripts_of_titan_v1_run_unchanged(single: Cluster, tmp_path: Path) -> None:
    at = ",".join(single.addresses)
    for name, text in JOBS.items():
        (tmp_path / "p" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "p" / name).write_text(text)
    worker = await asyncio.create_subprocess_exec(
        forks.program(), "worker", "--masters", at, "--tag", "V1",
        "--data", str(tmp_path / "worker"), "--shared", str(tmp_path / "workspace"),
    )  # fmt: skip
    try:
        script = await asyncio.create_subprocess_exec(
            sys.executable, "-c", SCRIPT, cwd=tmp_path / "p", env={**os.environ, "TITAN_MASTERS": at},
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
        said, _ = await asyncio.wait_for(script.communicate(), 90)
        assert said.decode().endswith("ALL PASSED\n"), said.decode()
        assert (tmp_path / "workspace/shared/data.csv").read_text() == "7 rows"
    finally:
        worker.terminate()
        await worker.wait()
