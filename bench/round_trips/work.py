"""The counted client. It prints the name of each piece of work when that ends, and waits for a line."""

from __future__ import annotations

import json
import os
import random
import sys
from pathlib import Path

import titan.cli.main
from titan.sdk import TitanClient, pipeline, task

HOPS = 4


@task
def grow(value: bytes) -> bytes:
    return os.urandom(len(value))


def ended(name: str = "") -> None:
    print(name, flush=True)
    sys.stdin.readline()


def command(name: str, *words: str, cwd: Path) -> None:
    """In a fork, which knows nothing of earlier commands and need not start Python."""
    if (child := os.fork()) == 0:
        try:
            os.chdir(cwd)
            os.dup2(2, 1)
            os._exit(titan.cli.main.run(list(words)))
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0, words
    ended(name)


def chain(name: str, *, hops: int, has_file: bool, cwd: Path) -> None:
    jobs = []
    for n in range(1 + hops):
        job = {"id": f"j{n}", "command": f"head -c 1000 /dev/urandom > f{n}; echo done"}
        job |= {"depends_on": [f"j{n - 1}"] if n else []}
        if has_file:
            job["artifacts"] = {"out": [f"f{n}"], "in": [f"j{n - 1}:f{n - 1}"] if n else []}
        jobs.append(job)
    (cwd / "p.yaml").write_text(json.dumps({"name": name, "jobs": jobs}))
    command(f"{name}/{hops}", "run", "p.yaml", cwd=cwd)


def calls(client: TitanClient, *, hops: int) -> None:
    with pipeline("calls") as built:
        value = os.urandom(100_000)
        for _ in range(1 + hops):
            value = grow(value)
    built.submit(client).result(value)
    ended(f"hop_with_100_kb/{hops}")


def main(home: Path, *, scale: int) -> None:
    for folder in (small := home / "small", large := home / "large", chains := home / "chains"):
        folder.mkdir()
    (small / "a.txt").write_text("a")
    draw = random.Random(0)
    for name in ("", "run"):  # the first waits for the servers, and uploads
        command(name, "run", "--", "echo", "hello", cwd=small)
    (small / "a.txt").write_text("b")
    command("run_after_edit", "run", "--", "grep", "b", "a.txt", cwd=small)
    command("status", "status", cwd=small)
    command("logs", "logs", "echo", cwd=small)
    for kind in ("new", "rewritten"):
        for n in range(2000 * scale):
            (large / f"f{n}").write_bytes(draw.randbytes(10_000))
        command(f"{kind}_{20 * scale}_mb_project", "run", "--", "true", cwd=large)
    for hops in (0, HOPS):
        chain("hop", hops=hops, has_file=False, cwd=chains)
        chain("hop_with_file", hops=hops, has_file=True, cwd=chains)
    with TitanClient() as client:
        for name in ("", "call"):
            client.submit(grow, b"x").result()
            ended(name)
        for hops in (0, 0, HOPS):
            calls(client, hops=hops)


def with_tls(home: Path) -> None:
    for name in ("", "status_with_tls"):  # the first waits for the master
        command(name, "status", cwd=home)


if __name__ == "__main__":
    from patient import never_time_out  # its copy in the project

    never_time_out()
    if "TITAN_CREDENTIALS" in os.environ:
        with_tls(Path(sys.argv[1]))
    else:
        main(Path(sys.argv[1]), scale=int(sys.argv[2]))
