"""The SDK's `Cluster` over a state machine in this process: no sockets, masters or workers."""

import asyncio
import contextlib
import os
import threading
import traceback
from unittest import mock

import msgspec

from tests.fsm.driver import MachineDriver
from titan.api.files import PublishBlob
from titan.api.jobs import FinishAttempt, GetJobSpec, GetResults, ListJobs
from titan.api.runs import GetRun
from titan.calls.exceptions import dump_error
from titan.errors import NotFound
from titan.exec.functions.codec import Functions
from titan.exec.functions.protocol import CallOrder
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.queries.views import read
from titan.sdk import AsyncClient, TitanClient
from titan.sdk.cluster import Cluster
from titan.sdk.wiring import ClusterRuntime
from titan.wire.messages import RunUpdate, WriteDone
from titan.wire.refusals import refusal

encode, decode = msgspec.msgpack.encode, msgspec.msgpack.decode


class InProcess(ClusterRuntime):
    """A runtime whose sessions share one state machine. The test says when each job runs."""

    def __init__(self, folder):
        self.machine, self.folder = MachineDriver(), folder  # The folder holds the blobs.
        self.clients, self._lock = [], threading.RLock()

    def provide_cluster(self):
        """It is there already."""

    def connect(self, like):
        return MachineCluster(self)

    def client(self):
        self.clients.append(client := _Client(self))
        return client

    def apply(self, command, **proposal):
        with self._lock:
            outcome = self.machine.apply(command, **proposal)
        if isinstance(outcome, Rejected):
            raise refusal(WriteDone(index=0, rejected=outcome.code, why=outcome.why))
        return decode(encode(outcome.value))

    def read(self, query):
        with self._lock:
            return read(self.machine.state, query)

    def pass_time(self):
        """Fire the next timers, such as the delay before a retry."""
        with self._lock:
            self.machine.wait(2000)

    def _assign(self, run, job):
        with self._lock:
            self.pass_time()
            return self.machine.state.attempts[self.machine.assign(run, job)]

    @contextlib.contextmanager
    def attempt(self, run, job):
        """Make this process the job's next attempt, and yield its ID."""
        attempt = self._assign(run, job)
        variables = {
            "RUN_ID": run,
            "JOB_ID": job,
            "ATTEMPT": attempt.id,
            "ATTEMPT_NUMBER": attempt.number,
        }
        with mock.patch.dict(os.environ, {f"TITAN_{k}": str(v) for k, v in variables.items()}):
            yield attempt.id

    def work(self, future):
        """Make one attempt of a call, with a worker's decoding and encoding."""
        run, job = future.run_id, future.job_id
        attempt, call = self._assign(run, job), self.read(GetJobSpec(run=run, job=job)).call
        inputs = self.read(GetResults(run=run, jobs=call.inputs))
        order = CallOrder(
            attempt.id, attempt.number, attempt.fence, run, job, call.module, call.name, call.path,
            call.args, call.serializer, tuple(one.output for one in inputs), workspace=False, env={},
            blobs=tuple(str(self.folder / one.digest) for one in call.blobs),
            args_are_blob=call.args_are_blob,
        )  # fmt: skip
        functions = Functions(str(self.folder))
        bound = functions.bind(functions.find(order), order)
        try:
            code, output = 0, bytes(bound.finish(bound.invoke()).data)
        except Exception as error:
            code = 1
            output = dump_error(
                error, traceback=traceback.format_exc(), pickles=True, with_code=True
            )
        self.apply(FinishAttempt(attempt=attempt.id, exit_code=code, output=output))


class _Client(TitanClient):
    """It has no transport, so whatever goes around `Cluster` fails."""

    def __init__(self, world):
        self._world = world
        self._open()

    def _new_async_client(self):
        client = object.__new__(AsyncClient)
        client._session = MachineCluster(self._world)
        return client


class MachineCluster(Cluster):
    """One session. Its jobs have neither logs nor files."""

    def __init__(self, world):
        super().__init__()
        self._world = world

    async def write(self, command, *, attempt=None, needs=()):
        return self._world.apply(command, attempt=self.attempt if attempt is None else attempt)

    async def read(self, query, answer, *, stale=False, wait_s=0):
        await asyncio.sleep(min(wait_s, 0.005))  # A master may answer before the time is up.
        return decode(encode(self._world.read(query)), type=answer)

    async def _each_change(self):
        seen = None
        while True:
            if seen != (seen := self._world.machine.state.index):
                yield seen
            await asyncio.sleep(0.005)

    async def follow(self, query, answer):
        last = object()
        async for _ in self._each_change():
            if last != (last := await self.read(query, answer)):
                yield last

    async def watch(self, request):
        async for index in self._each_change():
            run = self._world.read(GetRun(run=request.run))
            jobs = self._world.read(ListJobs(run=request.run)) if request.jobs else []
            yield RunUpdate(index=index, run=encode(run), jobs=encode(jobs))
            if run.over:
                return

    async def version(self):
        return self._world.machine.state.version

    async def namespace(self):
        return "default"

    async def user(self):
        return None

    async def put(self, blobs):
        for digest, data in blobs.items():
            (self._world.folder / digest).write_bytes(data)
            self._world.apply(PublishBlob(digest=digest, size=len(data), holders=("m1:9090",)))

    async def put_project(self, bundle):
        await self.put({bundle.digest: bundle.rewind().read()})
        return bundle.digest, ""

    async def renew(self, digests):
        return [one for one in digests if not (self._world.folder / one).exists()]

    async def fetch(self, digest):
        return (self._world.folder / digest).read_bytes()

    def log(self, job, attempt, *, offset):
        raise NotFound("a job in this process has no log")

    def files(self):
        raise NotFound("a job in this process stores no files")
