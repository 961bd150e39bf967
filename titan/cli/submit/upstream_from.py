"""`titan run --upstream-from`: a file's inputs are judged by the results of another namespace."""

from __future__ import annotations

from pathlib import Path

from titan.api.triggers import Missing, TryUpstream
from titan.cli import ask, output
from titan.errors import Conflict, UserError
from titan.pipeline_file.loader import load_pipeline
from titan.sdk import AsyncClient
from titan.spec.namespaces import checked_namespace


def require_inputs(file: Path | None, *, namespace: str, date: str | None) -> None:
    """Raise `Conflict` unless the pipeline could run for the date in that namespace."""
    spec = load_pipeline(file).spec if file else None
    triggers = [one for one in spec.triggers.values() if one.has_upstream] if spec else []
    if spec is None or not triggers or not date:
        raise UserError(
            "--upstream-from needs --date, and a pipeline file with an `upstream` trigger"
        )
    query = TryUpstream(pipeline=spec.name, trigger=triggers[0], schedule=spec.schedule, date=date)

    async def work(client: AsyncClient) -> list[Missing]:
        masters = client._session.transport.masters
        async with AsyncClient(masters, namespace=checked_namespace(namespace)) as there:
            return await there._session.read(query, list[Missing])

    if found := ask.run(work):
        words = ", ".join(one.words for one in found)
        raise Conflict(f"in {namespace}, {spec.name} {date} would wait for {words}")
    output.say(f"the inputs of {date} are good in {namespace}", err=True)
