"""Published ports beside HAProxy, waking beside a start by hand, and calls over HTTP beside the SDK.

`python -m bench.serving` needs `haproxy` and `wrk` on the PATH. Everything listens on loopback.
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import importlib
import json
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final
from unittest import mock

from bench.stable_address import eventually
from titan.cli.local import LocalCluster, quiet_ports
from titan.common.system_calls import raise_file_limit
from titan.sdk import TitanClient

HOST: Final = "127.0.0.1"
FILES: Final = {
    "serving_tasks.py": """
from titan.sdk import task

@task(detach=True)
def echo(n: int) -> int:
    return n
""",
    "server.py": """
import sys, time
ready_s = time.monotonic() + 1
import uvicorn

async def app(scope, receive, send):
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]})
    await send({"type": "http.response.body", "body": b"ok"})

time.sleep(max(0, ready_s - time.monotonic()))
uvicorn.run(app, host="127.0.0.1", port=int(sys.argv[1]), lifespan="off", log_level="error")
""",
}
HAPROXY: Final = """
global
  maxconn {connections}
listen web
  mode tcp
  timeout connect 5s
  timeout client 60s
  timeout server 60s
  bind {front}
  server web {back}
"""


def get(port: int) -> bool:
    with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=60)) as connection:
        connection.request("GET", "/")
        assert connection.getresponse().read() == b"ok"
    return True


def timed_ms(work: Callable[[], object]) -> float:
    began_s = time.perf_counter()
    work()
    return (time.perf_counter() - began_s) * 1000


def compare(title: str, measures: Mapping[str, Callable[[], float]], *, rounds: int) -> None:
    """Measure two things in turn, so that noise hits both alike."""
    rows = [[measure() for measure in measures.values()] for _ in range(rounds)]
    (own, other), (name, peer) = map(statistics.median, zip(*rows, strict=True)), measures
    print(f"{title}: {name} {own:.1f}, {peer} {other:.1f}, ratio {own / other:.2f}")


@contextlib.contextmanager
def running(*words: str | Path) -> Iterator[None]:
    with subprocess.Popen(words) as process:
        try:
            yield
        finally:
            process.terminate()


@contextlib.contextmanager
def deployed(client: TitanClient, project: Path, **fields: Any) -> Iterator[None]:
    job = {"id": "web", "type": "service", "port": 0, "health": {"min_healthy": 0}, **fields}
    job["command"] = f"exec {sys.executable} server.py $PORT"
    (project / "web.yaml").write_text(json.dumps({"jobs": [job]}))
    client.services.deploy(project / "web.yaml")
    yield
    client.services.stop("web")


def throughput(client: TitanClient, project: Path, size: argparse.Namespace) -> None:
    ((port, front),) = quiet_ports(1)

    def load(name: str, target: int) -> float:
        words = ["wrk", "-t1", f"-c{size.connections}", f"-d{size.seconds}", "--timeout", "30"]
        text = subprocess.check_output([*words, "--latency", f"http://{HOST}:{target}/"], text=True)
        assert not re.search("Socket errors|Non-2xx", text), text
        p50, p99, rate = re.findall(r"^ *(?:50%|99%|Requests/sec:) +(\S+)", text, re.MULTILINE)
        print(f"  {name:8} {rate} requests/s, p50 {p50}, p99 {p99}")
        return float(rate)

    with deployed(client, project, publish=port):
        config, back = project.parent / "haproxy.cfg", client.services.get("web").address
        config.write_text(
            HAPROXY.format(connections=2 * size.connections, front=f"{HOST}:{front}", back=back)
        )
        with running("haproxy", "-db", "-f", config):
            eventually(lambda: get(front))
            both = {"Titan": lambda: load("Titan", port), "HAProxy": lambda: load("HAProxy", front)}
            compare("U1 requests/s", both, rounds=size.rounds)


def waking(client: TitanClient, project: Path, size: argparse.Namespace) -> None:
    ((port, direct),) = quiet_ports(1)

    def woken() -> float:
        eventually(lambda: not client.services.get("web").attempt)
        time.sleep(1)  # its last process exits
        return timed_ms(lambda: get(port))

    def first_answer() -> None:
        for _ in range(10_000):
            with contextlib.suppress(ConnectionRefusedError):
                get(direct)
                return
            time.sleep(0.005)
        raise TimeoutError

    def by_hand() -> float:
        with running(sys.executable, project / "server.py", str(direct)):
            return timed_ms(first_answer)

    with deployed(client, project, publish=port, replicas={"min": 0, "max": 1, "idle_after": 2}):
        compare("U2 first answer, ms", {"woken": woken, "by hand": by_hand}, rounds=size.rounds)


def calling(client: TitanClient, project: Path, *, port: int, calls: int) -> None:
    sys.path.insert(0, str(project))
    echo = importlib.import_module("serving_tasks").echo
    client.pipelines.set("echo", f"{project}/serving_tasks.py:echo")
    connection = http.client.HTTPConnection(HOST, port, timeout=60)

    def over_http(n: int) -> Any:
        body, headers = json.dumps({"parameters": {"n": n}}).encode(), {"X-Titan-Request": "1"}
        connection.request("POST", "/api/v1/pipelines/echo/runs?wait=30", body, headers)
        return json.load(connection.getresponse())["result"]

    def rate(call: Callable[[int], Any]) -> float:
        call(0)
        began_s = time.perf_counter()
        assert all(call(n) == n for n in range(calls))
        return calls / (time.perf_counter() - began_s)

    with contextlib.closing(connection):
        both = {
            "HTTP": lambda: rate(over_http),
            "SDK": lambda: rate(lambda n: echo.submit(n).result()),
        }
        compare("U3 calls/s", both, rounds=5)


def main() -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in {"connections": 1000, "seconds": 10, "rounds": 5, "calls": 500}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    size = parser.parse_args()
    if missing := [name for name in ("haproxy", "wrk") if shutil.which(name) is None]:
        raise SystemExit(f"not on the PATH: {', '.join(missing)}")
    raise_file_limit(8 * size.connections + 1024)
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (project := home / "project").mkdir()
        for name, text in FILES.items():
            (project / name).write_text(text)
        ports = quiet_ports(1)
        cluster = LocalCluster(home / "cluster", masters=1, workers=1, slots=2, ports=ports)
        cluster.workers[0] = cluster.workers[0].with_options("--container-engine", "none")
        stack.callback(cluster.stop)
        cluster.start()
        stack.enter_context(contextlib.chdir(project))
        stack.enter_context(mock.patch.dict("os.environ", TITAN_MASTERS=cluster.addresses[0]))
        client = stack.enter_context(TitanClient(list(cluster.addresses)))
        eventually(client.workers.list)
        throughput(client, project, size)
        waking(client, project, size)
        calling(client, project, port=ports[0][1], calls=size.calls)


if __name__ == "__main__":
    main()
