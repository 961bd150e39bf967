"""Embeddings on an installed cluster, plain and in a container, beside a pool of Ray actors.

`python -m bench.titan.embeddings [TEXTS]` needs root and Podman. All sides use the same environment and two
processes of one thread. Their times include loading the model, and Titan loses its leader on the way.

`--single WORDS` needs only root. It sends texts of that length one by one to a task with `batch`, by `map`
and over HTTP, and compares its one warm process with one that embeds them in batches without Titan.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import as_completed
from itertools import islice
from pathlib import Path
from typing import Any

import aiohttp
import psutil

from bench import offline, preparing
from bench.titan import containers
from bench.titan.cluster import bench_cluster, has_workers
from bench.titan.installed import PATIENCE_S, project_with
from titan.common.concurrently import each
from titan.sdk import AsyncClient, task

SLOTS = 2
BATCH = CLIENTS = 32
REQUIREMENTS = ("ray==2.*", "numpy", "onnxruntime", "tokenizers==0.*", "huggingface_hub")
MODEL = preparing.OUT / "all-MiniLM-L6-v2"
ENV = {
    "EMBEDDING_MODEL": str(MODEL),
    "OMP_NUM_THREADS": "1",
    "TOKENIZERS_PARALLELISM": "false",
    "ORT_DISABLE_TELEMETRY": "1",
}
_DOWNLOAD = """
import sys
from huggingface_hub import hf_hub_download
for name in ("tokenizer.json", "onnx/model.onnx"):
    hf_hub_download("Xenova/all-MiniLM-L6-v2", name, local_dir=sys.argv[1])
"""


def _on_ray(python: Path, texts: int) -> Any:
    with tempfile.TemporaryDirectory() as home:
        env = os.environ | ENV | offline.environment(Path(home))
        argv = [str(python), "-m", "bench.peers.ray_embeddings", str(texts), str(SLOTS)]
        printed = subprocess.check_output(argv, cwd=preparing.ROOT, env=env, timeout=PATIENCE_S)
    return json.loads(printed.splitlines()[-1])


def _embed(texts: int, kill_leader: Callable[[], object], **options: Any) -> Any:
    with project_with("embedding") as work:
        embed = task(setup=work.load, keep_warm="10m", env=ENV, **options)(work.embed)
        batches, start_s = work.batches(texts), time.perf_counter()
        futures = embed.map(batches)
        # Calls need not end in order, so this waits for any quarter of them.
        for future in islice(as_completed(list(futures), PATIENCE_S), len(batches) // 4):
            future.result()
        assert not futures.done(), "too few texts for a failover on the way"
        kill_leader()
        return work.summary(futures.result(PATIENCE_S), time.perf_counter() - start_s)


async def _on_titan(python: Path, texts: int) -> dict[str, Any]:
    found = {}
    with containers.worker_options(python.parents[1], MODEL) as options:
        async with bench_cluster(slots=SLOTS, is_installed=True, worker_options=options) as cluster:
            async with AsyncClient(cluster.addresses) as client:
                await has_workers(client)
            os.environ["TITAN_MASTERS"] = ",".join(cluster.addresses)
            for side, place in {"titan": {}, "container": {"image": containers.IMAGE}}.items():
                await cluster.caught_up()
                leader = cluster.master(await cluster.leader())
                found[side] = await asyncio.to_thread(
                    _embed, texts, leader.kill, python=str(python), **place
                )
                assert leader.exit_code is not None
                leader.start()
    return found


async def _over_http(client: AsyncClient, address: str, texts: list[str]) -> list[Any]:
    trust = ssl.create_default_context(cafile=Path(os.environ["TITAN_CREDENTIALS"], "roots.pem"))
    await client.users.set("caller", role="submitter")
    token = await client.tokens.create("caller", may=["call:embed_each"])
    headers = {"X-Titan-Request": "1", "Authorization": f"Bearer {token}"}
    url = f"https://{address}/api/v1/pipelines/embed_each/runs?wait=600"
    async with aiohttp.ClientSession(headers=headers, raise_for_status=True) as http:

        async def ask(text: str) -> Any:
            async with http.post(url, json={"parameters": {"texts": text}}, ssl=trust) as answer:
                return (await answer.json())["result"]

        await ask(texts[0])
        return [time.perf_counter(), *await each(texts, ask, at_once=CLIENTS)]


def _cpu_s() -> dict[int, float]:
    me = psutil.Process()
    return {one.pid: sum(one.cpu_times()[:2]) for one in (me, *me.children(recursive=True))}


async def _single(python: Path, *, count: int, words: int) -> None:
    code = f"import json, embedding; print(json.dumps(embedding.alone({count}, {words}, {BATCH})))"
    async with (
        bench_cluster(slots=1, is_installed=True) as cluster,
        AsyncClient(cluster.addresses) as client,
    ):
        await has_workers(client)
        os.environ["TITAN_MASTERS"] = ",".join(cluster.addresses)
        with project_with("embedding") as work:
            argv, texts = [python, "-B", "-c", code], work.sentences(count, words)
            printed = await asyncio.to_thread(subprocess.check_output, argv, env=os.environ | ENV)
            alone_s, expected = json.loads(printed)
            print(
                f"one process: {count / alone_s:.0f} texts/s, {1000 * alone_s / count:.2f} ms each"
            )
            options: dict[str, Any] = {"setup": work.load, "env": ENV, "python": str(python)}
            embed = task(batch=BATCH, **options)(work.embed_each)
            await client.pipelines.set("embed_each", embed)

            def by_map() -> list[Any]:
                embed.submit(texts[0]).result(PATIENCE_S)
                return [time.perf_counter(), *embed.map(texts).result(PATIENCE_S)]

            address = cluster.master(await cluster.leader()).http
            sides = {"map": asyncio.to_thread(by_map), "HTTP": _over_http(client, address, texts)}
            for side, running in sides.items():
                before = _cpu_s()
                start_s, *rows = await running
                seconds = time.perf_counter() - start_s
                used = sorted(one - before.get(pid, 0) for pid, one in _cpu_s().items())[::-1]
                assert all(
                    abs(row[0] - one) < 1e-4 for row, one in zip(rows, expected, strict=True)
                )
                print(
                    f"{side}: {count / seconds:.0f} texts/s, {alone_s / seconds:.2f} of one process;",
                    f"mean batch {count / sum(1 / row[-1] for row in rows):.1f}; CPU ms each, by process:",
                    *(f"{1000 * one / count:.2f}" for one in used[:6]),
                )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("texts", type=int, nargs="?", default=20_000)
    parser.add_argument("--single", type=int, metavar="WORDS")
    texts, words = vars(parser.parse_args()).values()
    python = preparing.environment("embeddings", REQUIREMENTS[1:] if words else REQUIREMENTS)
    if not (MODEL / "onnx" / "model.onnx").exists():
        subprocess.run([python, "-c", _DOWNLOAD, MODEL], check=True)
    if words:
        asyncio.run(_single(python, count=texts, words=words))
        return
    sides = asyncio.run(_on_titan(python, texts)) | {"ray": _on_ray(python, texts)}
    for name, side in sides.items():
        print(name, json.dumps(side))
    assert {(side["loads"], side["vectors"]) for side in sides.values()} == {
        (SLOTS, sides["ray"]["vectors"])
    }
    print("All sides loaded the model once per slot, and their vectors are equal.")


if __name__ == "__main__":
    main()
