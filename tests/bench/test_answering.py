"""The benchmarks of the masters depend on simulated workers, which must keep up with the protocol."""

from bench.titan.cluster import bench_cluster, has_workers
from bench.titan.scale import answering
from titan.sdk import AsyncClient, TitanJob


async def test_a_master_admits_simulated_workers_and_takes_their_results():
    async with (
        bench_cluster(masters=1, workers=0) as cluster,
        answering(cluster.addresses, count=2),
        AsyncClient(cluster.addresses) as client,
    ):
        await has_workers(client, count=2, timeout_s=30)
        jobs = [TitanJob(f"j{number}", command=["false"]) for number in range(10)]
        run = await client.runs.submit("simulated", jobs)
        assert await run.wait(30) == "COMPLETED"
