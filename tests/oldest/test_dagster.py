"""The Pipes client in real Dagster runs. Dagster does not support Python 3.15."""

import asyncio
import os
import re
import signal
import threading
from math import isqrt
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, kill, running
from tests.examples.test_examples import Stage, commands, stage  # noqa: F401
from tests.frameworks.agents import held, job
from tests.frameworks.conftest import client  # noqa: F401
from tests.integrations.test_guides_alone import reader_of
from titan.cli.local import quiet_ports
from titan.sdk import TitanClient, TitanJob

# Dagster calls its own deprecated methods when it opens a session.
pytestmark = pytest.mark.filterwarnings(
    "ignore::ResourceWarning", "ignore::DeprecationWarning", "ignore:.*is currently in"
)
REPORTING = """
import os
from dagster_pipes import open_dagster_pipes

with open_dagster_pipes() as pipes:
    pipes.log.info(f"epochs: {pipes.get_extra('epochs')}")
    print("50%", end="")
    pipes.report_asset_materialization(metadata={"attempt": int(os.environ["TITAN_ATTEMPT_NUMBER"])})
    hold_once()
"""


def materialize(made: TitanJob, masters: str | None = None) -> Any:
    import dagster as dg

    from titan.integrations.dagster import PipesTitanClient

    @dg.asset
    def model(context: dg.AssetExecutionContext, titan: PipesTitanClient) -> dg.MaterializeResult:
        return titan.run(context=context, job=made, extras={"epochs": 3}).get_materialize_result()

    return dg.materialize(
        [model], resources={"titan": PipesTitanClient(masters)}, raise_on_error=False
    )


@pytest.mark.parametrize(
    ("ending", "reason"),
    [("1 / 0", "ZeroDivisionError"), ("os._exit(0)", "messages are incomplete")],
)
def test_a_job_that_fails_or_stops_reporting_fails_its_asset(
    client: TitanClient,  # noqa: F811
    tmp_path: Path,
    ending: str,
    reason: str,
) -> None:
    result = materialize(job(REPORTING.replace("hold_once()", ending), tmp_path))
    (event,) = result.get_step_failure_events()
    assert reason in event.step_failure_data.user_failure_data.description
    assert result.asset_materializations_for_node("model") == []


def test_terminating_the_dagster_run_cancels_the_job(client: TitanClient, tmp_path: Path) -> None:  # noqa: F811
    def terminate() -> None:
        asyncio.run(held(tmp_path))
        os.kill(os.getpid(), signal.SIGINT)

    threading.Thread(target=terminate).start()
    assert not materialize(job(REPORTING, tmp_path)).success
    (run,) = client.runs.list()
    assert run.state == "CANCELLED"


async def test_only_the_last_attempt_reports_after_the_loss_of_leader_and_worker(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    async with running(Cluster(tmp_path / "data", masters=3, workers=1, slots=1)) as cluster:

        async def interrupt() -> None:
            await held(tmp_path)
            await cluster.kill_leader()
            kill(cluster.workers[0]).start()  # so that the new leader need not wait for it

        result, _ = await asyncio.gather(
            asyncio.to_thread(materialize, job(REPORTING, tmp_path), ",".join(cluster.addresses)),
            interrupt(),
        )
    (made,) = result.asset_materializations_for_node("model")
    assert (made.metadata["attempt"].value, made.metadata["titan_attempts"].value) == (2, 2)
    printed = capfd.readouterr()
    assert "50%" in printed.out
    assert "epochs: 3" in printed.err


def test_the_example_does_what_its_readme_says(stage: Stage) -> None:  # noqa: F811
    """It is in examples/dagster."""
    (said,) = map(stage.run, commands("dagster"))
    primes = sum(n > 1 and all(n % d for d in range(2, isqrt(n) + 1)) for n in range(20_000))
    assert f"primes below 20000: {primes}\nshare: {primes / 20_000}\n" in said
    assert "counting below 20000" in said  # in Dagster's own log
    assert re.search(r"broken: .*3.*\nno such luck\n", said)


async def test_the_guide_works_as_written(tmp_path: Path) -> None:
    page = "workflows/dagster.md"
    async with reader_of(page, tmp_path, need=None, ports=quiet_ports(1)) as reader:
        await asyncio.to_thread(reader.follow, page)
