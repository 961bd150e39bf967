"""Ray's side of `bench.titan.embeddings`: a pool of actors. It prints one line of JSON."""

from __future__ import annotations

import json
import sys
import time
from tempfile import TemporaryDirectory
from typing import Any

import ray
from ray.util import ActorPool

from bench.titan.work import embedding


@ray.remote(num_cpus=1)
class Embedder:
    def __init__(self) -> None:
        embedding.load()

    def embed(self, texts: list[str]) -> Any:
        return embedding.embed(texts)


def main(texts: int, slots: int) -> None:
    with (
        TemporaryDirectory(prefix="ray-") as folder,
        ray.init(num_cpus=slots, include_dashboard=False, log_to_driver=False, _temp_dir=folder),
    ):
        batches, start_s = embedding.batches(texts), time.perf_counter()
        pool = ActorPool([Embedder.remote() for _ in range(slots)])
        results = list(pool.map(lambda actor, batch: actor.embed.remote(batch), batches))
        print(json.dumps(embedding.summary(results, time.perf_counter() - start_s)), flush=True)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
