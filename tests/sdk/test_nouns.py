"""The client's nouns, and canonical names in the schema and the SDK."""

from __future__ import annotations

import asyncio
import inspect
import re
from datetime import timedelta
from operator import attrgetter

import pytest

from titan.errors import UserError
from titan.sdk import AsyncClient, TitanClient, TitanJob
from titan.spec.fields import JOB_FIELDS
from titan.spec.json_schema import json_schema
from tools import generate_sync
from tools.client_nouns import NOUNS

UNIT = re.compile(r"_(s|ms|seconds|mb|bytes)$")


def offered(schema):
    if isinstance(schema, list):
        yield from (key for one in schema for key in offered(one))
    elif isinstance(schema, dict) and not schema.get("deprecated"):
        for key, inner in schema.get("properties", {}).items():
            if isinstance(inner, dict) and not inner.get("deprecated"):
                yield key
        yield from offered(list(schema.values()))


def test_the_nouns_are_what_the_flat_methods_make_of_them():
    for path, text in generate_sync.generate_nouns().items():
        assert path.read_text() == text, f"run: {generate_sync.COMMAND}"


def test_no_canonical_name_has_a_unit():
    with TitanClient("127.0.0.1:1") as client:
        methods = [attrgetter(f"{noun}.{verb}")(client) for noun in NOUNS for verb in NOUNS[noun]]
    names = {name for method in methods for name in inspect.signature(method).parameters}
    names |= set(offered(json_schema()))
    assert {"ttl", "memory", "wall_time"} <= names
    assert [name for name in names if UNIT.search(name)] == []


def test_every_job_key_is_an_argument_of_the_same_name():
    missing = {field.name for field in JOB_FIELDS} - set(inspect.signature(TitanJob).parameters)
    assert missing == {"with"}  # a keyword of Python


def test_a_subclass_keeps_its_own_attributes():
    with TitanClient("127.0.0.1:1") as client:
        client.runs = []
        assert client.runs == []


@pytest.mark.cluster
def test_the_nouns_work_in_both_clients(shared):
    async def later(run):
        async with AsyncClient(shared.addresses) as client:
            assert await client.runs.wait(run, timeout=timedelta(minutes=1)) == "COMPLETED"
            assert await client.jobs.logs("a", run) == "hi\n"
            assert await client.store.get("key") == "value"
            assert await client.dlq.list(since="1h") == []

    with TitanClient(shared.addresses, deadline="30s") as client:
        job = TitanJob("a", command="echo hi", retry_backoff="2s")
        run = client.runs.submit("nouns", [job])
        assert run.wait("1m") == "COMPLETED"
        assert [one.id for one in client.runs.list()] == [run.id]
        with client.locks.hold("lock", ttl="1m"):
            client.store.set("key", "value", ttl="1h")
            assert [one.name for one in client.locks.list()] == ["lock"]
        with pytest.raises(UserError):
            client.store.set("key", "other", ttl="soon")
        asyncio.run(later(run.id))
