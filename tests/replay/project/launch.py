"""`launch.py HTTP_ADDRESS CELLS` starts each cell as its user would, and notes the ID of its run."""

import functools
import json
import sys
import urllib.request
from pathlib import Path

from ledger import note
from program import Desk, order

from titan.sdk import TitanClient, TitanJob

HERE = Path(__file__).parent
HTTP = sys.argv[1]
client = TitanClient()


def options_of(actions, then, *, is_call=True):
    options = {"secrets": ["API_KEY"], "retries": 0}
    if then.startswith("retry"):
        options |= {"retries": 1, "retry_backoff": 0.01}
    if is_call:
        options |= {"isolated": True} if "checkpoint:train" in actions else {"keep_warm": "10m"}
    return options


def start_script(ledger, actions, then):
    options = options_of(actions, then, is_call=False)
    job = TitanJob("main", HERE / "script.py", args=[ledger, then, *actions], **options)
    return client.runs.submit("script", [job], project=HERE).id


def start_task(ledger, actions, then):
    return client.submit(order.options(**options_of(actions, then)), ledger, actions, then).id


def start_detached(ledger, actions, then):
    detached = order.options(detach=True, **options_of(actions, then))
    return detached.submit(ledger, actions, then).run_id


@functools.cache
def deploy(options):
    given = json.loads(options)
    name = f"order-{given['retries']}{'-isolated' if 'isolated' in given else ''}"
    client.pipelines.set(name, order.options(**given))
    return name


def start_endpoint(ledger, actions, then):
    name = deploy(json.dumps(options_of(actions, then)))
    request = urllib.request.Request(
        f"http://{HTTP}/api/v1/pipelines/{name}/runs?wait=0",
        json.dumps({"parameters": {"ledger": ledger, "actions": actions, "then": then}}).encode(),
        {"Content-Type": "application/json", "X-Titan-Request": "1"},
    )
    with urllib.request.urlopen(request) as answer:
        return json.load(answer)["run"]


def start_method(ledger, actions, then):
    desk = Desk.options(key=Path(ledger).name, **options_of(actions, then)).bind()
    return desk.order.options(detach=True).submit(ledger, actions, then).run_id


def start_service(ledger, actions, then):
    job = TitanJob(
        Path(ledger).name,
        HERE / "service.py",
        type="service",
        port="none",
        args=[ledger, then, *actions],
        secrets=["API_KEY"],
        restart={"limit": 1 if then.startswith("retry") else 0, "backoff": 0.01},
    )
    return client.runs.submit("service", [job], project=HERE).id


for path, who, *cell in json.loads(sys.argv[2]):
    note(path, "run", globals()[f"start_{who}"](path, *cell))
