"""One seed: a pipeline is run several times on the real state machine while its inputs change, and
everything that people and workers can do happens in random order."""

from __future__ import annotations

import copy
import json
import random
import zlib
from collections import Counter
from contextlib import suppress
from pathlib import Path

from tests.fsm.driver import MachineDriver
from tests.fsm.invariants import validate
from tests.fsm.logs import steps_at_most
from tests.reference.generator import NEUTRAL, Generator
from tests.reference.interpreter import HALF_WRITTEN, Interpreter, World, call_results
from tests.reference.worker import CallWorker, Worker, add_call
from titan.api.calls import KeepRunOpen
from titan.api.commands import ENTRY_FORMAT, VERSION, Entry, encode_entry
from titan.api.gates import DecideGate
from titan.api.jobs import AssignAttempt, FinishAttempt, ReleaseAttempt
from titan.api.mutations import ChangeEdit, Fields, MutateRun, Rerun, RerunFailed, Skip
from titan.api.pauses import PauseRun
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.runs import CancelJob, RetryJob, SubmitRun
from titan.api.schedules import SetSchedule, TriggerSchedule
from titan.api.secrets import KeepSecret
from titan.api.services import SetServiceHealth, StopService
from titan.api.submission import addition
from titan.api.waits import LendSlot, RecallSlot, ReturnSlot, SuspendAttempt, Wait
from titan.api.workers import ConfirmExits
from titan.fsm.graph import marks
from titan.fsm.graph.subrun_links import subrun_of
from titan.fsm.kernel.outcomes import Applied
from titan.fsm.results.callers import attempt_of
from titan.fsm.state.model import is_ready
from titan.pipeline_file.loader import parse_pipeline
from titan.sdk.graph.pipeline import Pipeline
from titan.spec.fields import JOB_FIELD
from titan.spec.model import ScheduleSpec
from titan.spec.operations import ExpressionError

with suppress(
    ImportError
):  # the test also runs against version 6, to show that it finds its faults
    from titan.api.cache import BundleScan, RecordScan
    from titan.api.mutations import UseCode
    from titan.api.repairs import Repaired, RepairRun
    from titan.api.transient import DropResults

UNSUPPORTED = {*NEUTRAL, "transient"} - set(JOB_FIELD) | {"cache.files" if VERSION < 7 else ""}
RERUNS_BEFORE_CANCELLED = 10
TURNS_MAX = 3000
OPEN_MS = 3000  # so short that leases lapse


class Driver(MachineDriver):
    """Keeps the commands for the report, and validates only every few entries, for speed."""

    def propose(self, *proposals):
        self.now_ms += 1
        entry = encode_entry(Entry(ENTRY_FORMAT, 1, self.now_ms, proposals))
        self.log.append(proposals[0].command)
        outcomes = self.machine.apply(self.state.index + 1, entry).outcomes
        if self.state.index % 16 == 0:
            validate(self.state)
        return outcomes


class Scenario:
    worker_type = Worker
    is_tolerant = False
    repairs = ("rerun", "skip", "skip", "succeed", "succeed", "cancel")

    def __init__(self, seed):
        self.dice = random.Random(seed)
        self.generator = Generator(self.dice, UNSUPPORTED, is_tolerant=self.is_tolerant)
        self.chance = self.generator.chance
        self.world = World(saved=self.generator.saved)
        self.jobs = self.world.saved["main"] = self.draw_jobs()
        self.param, self.run_id = "p0", ""
        self.owed = []  # jobs to rerun from before the run counts
        self.counts = Counter()
        self.machine = Driver()
        self.worker = self.worker_type(self.machine, self.world)
        self._parsed = {}

    def draw_jobs(self):
        jobs = self.generator.pipeline()
        if self.chance(0.15) and jobs[-1]["id"] != "alert":
            return [{"id": "all"} | self.generator.wrapped(jobs, "inner")]
        return jobs

    @property
    def run(self):
        return self.machine.run(self.run_id)

    def play(self):
        tags = ("GENERAL", "ARM64", "sandbox", "container")
        for name in ("w1", "w2"):
            self.machine.host(name, slots=1000, capabilities=tags, resources={"memory_mb": 1 << 40})
        self.rotate_secret()
        with steps_at_most(self.dice.choice([0, 0, 3, 12])):
            for number in range(3):
                self.submit(f"r-{number}")
                for _ in range(self.dice.choice([1, 2, 3])):
                    self.disturb()
                    self.finish()
                    self.compare()
                self.change_an_input()
        return self.counts

    def order(self, command, **proposal):
        """Apply a command, which may be refused. Returns whether it was applied.

        People start over where a rerun needs that, and then still expect no stale result.
        """
        outcome = self.machine.apply(command, **proposal)
        is_rerun = isinstance(command, MutateRun) and len(command.edits) == 1
        if is_rerun and not isinstance(outcome, Applied) and "--start-over`" in outcome.why:
            jobs = tuple(edit.job for edit in command.edits if isinstance(edit, Rerun))
            outcome = self.machine.apply(RepairRun(run=command.run, jobs=jobs, start_over=True))
        return isinstance(outcome, Applied)

    # --- between runs ---

    def submit(self, run):
        self.save()
        self.start(run)

    def save(self):
        for name, jobs in self.world.saved.items():
            head = {"parameters": {"p": "p0"}, "defaults": {"retries": 3}}
            text = json.dumps(head | {"jobs": jobs}).encode()
            spec = self._parsed.get(text) or parse_pipeline(text, path=Path(__file__)).spec
            self._parsed[text] = spec
            bundle = self.worker.put(self.world.project)
            self.machine.do(
                SavePipeline(name=name, jobs=spec.jobs, inputs=spec.inputs, bundle=bundle)
            )

    def start(self, run):
        parameters = {"p": self.param}
        if self.chance(0.3):
            daily = ScheduleSpec(cron="@daily")
            self.machine.do(
                SetSchedule(name="s", spec=daily, pipeline="main", parameters=parameters)
            )
            self.run_id = self.machine.do(TriggerSchedule(name="s"))[1]
        else:
            self.run_id = self.machine.do(SubmitSaved(run=run, name="main", parameters=parameters))

    def change_an_input(self):
        everything = [job for jobs in self.world.saved.values() for job in jobs]
        job = self.dice.choice(everything)
        match self.dice.randrange(8):
            case 0:
                self.param += "x"
            case 1:
                self.world.project[self.dice.choice(["lock", "readme"])] += "x"
            case 2:
                self.rotate_secret()
            case 3 | 4 if "type" not in job:
                self.generator.edit(job)
            case _:
                self.change_data(job)
                self.change_data(self.jobs[0])

    def rotate_secret(self):
        self.world.secret += 1
        self.machine.do(KeepSecret(name="TOKEN", sealed=b"x", key="k"))

    def change_data(self, job):
        self.world.data[job["id"]] = self.dice.randrange(4)
        for below in self.world.saved.get(job.get("pipeline"), ()):
            self.change_data(below)

    # --- during a run ---

    def disturb(self):
        people = [self.rerun_from] * 4 + [self.retry] * 2
        people += [self.rerun_failed, self.pause, self.cancel, self.edit, self.fail_over]
        people += [self.new_code] * 2 if VERSION >= 7 and len(self.world.saved) == 1 else []
        people += [self.repair] * 3 if VERSION >= 8 else []
        people += [self.deploy_fix] if VERSION >= 8 and list(self.world.saved) == ["main"] else []
        for _ in range(self.dice.choice([0, 10, 25, 50])):
            if self.chance(0.15) or self.run.ended_ms:
                self.dice.choice(people)(self.dice.choice([self.jobs[0], *self.jobs]))
            self.turn(trouble=0.35)

    def rerun(self, name):
        return self.order(MutateRun(run=self.run_id, edits=(Rerun(job=name),)))

    def rerun_from(self, job):
        # A foreach job or sub-run keeps the parts that are under way or, if it failed, have completed.
        parts = [one for name, one in self.run.jobs.items() if name.partition(".")[0] == job["id"]]
        is_done = parts[0].state == "COMPLETED" and all(one.state.is_over for one in parts)
        is_whole = is_done or not {"foreach", "with"} & {*job}
        if self.rerun(job["id"]) and is_whole:
            self.counts["rerun"] += 1
            self.change_data(job)

    def retry(self, job):
        """A retry of a completed job leaves its descendants alone, so they are rerun at the end."""
        name = self.dice.choice([job["id"], *self.run.jobs])
        has_completed = self.run.jobs[name].state == "COMPLETED"
        if self.order(RetryJob(run=self.run_id, job=name)) and has_completed:
            self.counts["retry"] += 1
            self.owed.append(name.partition(".")[0])
            if name == job["id"]:
                self.change_data(job)

    def rerun_failed(self, _):
        run = self.dice.choice([self.run_id, *self.machine.state.families.get(self.run_id, ())])
        self.order(MutateRun(run=run, edits=(RerunFailed(),)))

    def new_code(self, _):
        """Completed jobs keep their results, so all are rerun at the end. The cache must tell the
        results of both versions apart."""
        name = self.dice.choice(["lock", "readme"])
        project = self.world.project | {name: self.world.project[name] + "n"}
        if self.is_tolerant and self.chance(0.5):  # globs find one more file, or one less
            project = project | {"added": "0"} if project.pop("added", None) is None else project
        edits = (UseCode(bundle=self.worker.put(project)), RerunFailed())
        if self.order(MutateRun(run=self.run_id, edits=edits)):
            self.counts["new code"] += 1
            self.world.project = project
            self.owed += [job["id"] for job in self.jobs]

    def repair(self, _):
        """Every job that a repair restarts or marks was named in its preview."""
        action = self.dice.choice(self.repairs)
        some = [one.id for one in self.run.jobs.values() if one.state == "RUNNING"][:2]
        for name in some if action in ("skip", "succeed") else ():  # failures alone are too rare
            self.order(CancelJob(run=self.run_id, job=name))
        some = some if action != "rerun" and self.chance(0.8) else []
        ended = {one.id: one.ended_ms for one in self.run.jobs.values() if one.state.is_over}
        outcome = self.machine.apply(RepairRun(run=self.run_id, action=action, jobs=tuple(some)))
        if isinstance(outcome, Applied) and not self.machine.state.unsettled:
            self.counts[f"repair: {action}"] += 1
            done = Repaired(*outcome.value)
            again = {name for name, at in ended.items() if self.run.jobs[name].ended_ms != at}
            lasting = marks.skipped(self.run)  # They may wait for their parents, but never start.
            unnamed = again - {*done.jobs, *done.following, *self.run.foreach, *lasting}
            assert all(self.run.jobs[name].state == "SKIPPED" for name in unnamed), (done, unnamed)

    def deploy_fix(self, job):
        """Unlike `new_code`, the latest version leaves no older result behind."""
        if not self.run.ended_ms or self.machine.state.unsettled:
            return
        before, project = copy.deepcopy(job), dict(self.world.project)
        if "type" not in job and self.chance(0.6):
            self.generator.edit(job)
        if self.chance(0.5):
            self.world.project[self.dice.choice(["lock", "readme"])] += "f"
        self.save()
        version = self.machine.state.pipelines["main"].latest.number
        outcome = self.machine.apply(RepairRun(run=self.run_id, version=version, start_over=True))
        if isinstance(outcome, Applied):
            self.counts["latest version"] += 1
            if new_run := Repaired(*outcome.value).new_run:
                self.run_id, self.owed = new_run, []
        else:
            assert outcome.code == "nothing_failed", outcome
            job.clear()  # The run keeps its code, also for the jobs that people have skipped.
            job.update(before)
            self.world.project = project
            self.save()

    def pause(self, _):
        self.counts["pause"] += self.order(PauseRun(run=self.run_id, is_paused=self.chance(0.6)))

    def cancel(self, _):
        self.order(CancelJob(run=self.run_id, job=self.dice.choice(list(self.run.jobs))))

    def edit(self, job):
        if "type" not in job:
            env = job["env"] | {"EDIT": f"e{self.dice.randrange(2)}"}
            change = ChangeEdit(job=job["id"], set=Fields(env=env))
            if self.order(MutateRun(run=self.run_id, edits=(change,))):
                job["env"] = env

    def fail_over(self, _):
        self.machine.machine.restore(list(self.machine.machine.freeze()))

    def turn(self, *, trouble):
        """Let the leader, a worker or an approver do one thing."""
        state = self.machine.state
        moves = [(self.end_attempt, one, trouble) for one in state.attempts.values()]
        moves += [(self.scan, key, one.request) for key, one in getattr(state, "scans", {}).items()]
        for run in state.runs.values():
            for job in () if run.ended_ms else run.jobs.values():
                if is_ready(job):
                    moves.append((self.assign, run, job))
                elif job.state == "WAITING":
                    moves.append((self.decide, run, job, trouble))
        for run, held in getattr(state, "held_results", {}).items():
            if trouble and self.chance(0.5):
                moves.append((self.lose, run, *self.dice.choice(list(held.items()))))
        is_due = (state.next_due_ms or 1 << 62) <= self.machine.now_ms
        if not moves or self.chance(0.7 if is_due else 0.05):
            self.machine.wait(0 if is_due else 1000)
        else:
            move, *args = self.dice.choice(moves)
            move(*args)

    def lose(self, run, job, held):
        self.counts["transient result lost"] += 1
        self.order(DropResults(run=run, results={job: held.attempt}))

    def scan(self, key, request):
        project = self.worker.blobs[request.bundle]
        if request.glob:
            scan = BundleScan(paths=zlib.compress("\0".join(sorted(project)).encode()))
        elif getattr(request, "result", None):
            scan = BundleScan(fits_result=True)  # no job writes to a path of the project
        else:
            named = [path for path in (*(request.patterns or ()), *request.code) if path in project]
            files = "".join(f"{path}={project[path]}" for path in named).encode()
            scan = BundleScan(files=files, reads_scheduled_time=False)
        self.order(RecordScan(key=key, scan=scan))

    def assign(self, run, job):
        self.counts["recomputed"] += job.id in self.machine.state.artifacts.get(run.id, ())
        peers = ("w2",) * (job.nodes - 1)
        if self.order(AssignAttempt(run=run.id, job=job.id, worker="w1", peers=peers)) and job.live:
            with suppress(ExpressionError, FileNotFoundError):  # The attempt then fails.
                for rank in range(job.nodes):
                    self.worker.start(self.machine.state.attempts[job.live + rank])

    def decide(self, run, job, trouble):
        answer = f"answer{self.world.data.get(job.id, 0)}"
        answers = {} if job.id.startswith("hitl") else {"value": answer}
        decision = "reject" if self.chance(trouble / 2) else "approve"
        by = self.dice.choice(["ann", "bob"])
        self.order(DecideGate(run=run.id, gate=job.id, decision=decision, by=by, answers=answers))

    def end_attempt(self, attempt, trouble):
        if attempt.job in self.machine.run(attempt.run).services:
            if self.order(SetServiceHealth(attempt=attempt.id, health="healthy")):
                self.order(StopService(run=attempt.run, job=attempt.job))
        elif attempt.id not in self.worker.results:
            self.order(FinishAttempt(attempt=attempt.id, exit_code=-1, cause="start_failed"))
        else:
            if attempt.id in self.worker.resumable and self.chance(0.6):
                self.dice.choice([self.worker.checkpoint, self.worker.step])(attempt)
            (self.interrupt if self.chance(trouble) else self.worker.finish)(attempt)

    def interrupt(self, attempt):
        causes = [
            "",
            "start_failed",
            "out_of_memory",
            "lost",
            "preempted",
            "preempted",
            "suspended",
        ]
        cause = self.dice.choice(causes)
        if cause == "suspended":
            done = self.order(SuspendAttempt(waits=(Wait(),), within_ms=1500), attempt=attempt.id)
        elif cause in ("lost", "preempted"):
            done = self.order(ReleaseAttempt(attempt=attempt.id, cause=cause))
        else:
            done = self.order(FinishAttempt(attempt=attempt.id, exit_code=1, cause=cause))
        self.counts[cause or "failed"] += done

    # --- the end of a run ---

    def finish(self):
        """Without further trouble, and with reruns of what has failed, every run must complete."""
        self.order(PauseRun(run=self.run_id, is_paused=False))
        reruns, with_old_items = 0, set()
        for _ in range(TURNS_MAX):
            for worker in [one for one in self.machine.state.workers.values() if one.stopping]:
                self.order(ConfirmExits(worker=worker.id, attempts=tuple(worker.stopping)))
            state = self.machine.state
            if state.unsettled or state.kin or not all(run.ended_ms for run in state.runs.values()):
                self.turn(trouble=0)
            elif self.owed:
                name = self.owed.pop()
                if name in self.run.foreach and not self.has_completed(name):
                    with_old_items.add(name)  # Only a later rerun includes its completed items.
                self.rerun(name)
            elif self.run.state == "COMPLETED":
                self.owed = [one for one in sorted(with_old_items) if self.has_completed(one)]
                with_old_items.clear()
                if not self.owed:
                    return
            elif (cancelled := self.cancelled()) and reruns > RERUNS_BEFORE_CANCELLED:
                self.rerun(cancelled[0])  # a job that needs its list fails again and again
            else:
                reruns += 1
                if not self.order(MutateRun(run=self.run_id, edits=(RerunFailed(),))):
                    self.rerun_callers()
        raise AssertionError(f"the run does not complete: {self.machine.states(self.run_id)}")

    def rerun_callers(self):
        """A task may have caught the error of a call that failed while it ran."""
        for job in [one for one in self.run.jobs.values() if one.state in ("FAILED", "DEAD")]:
            if self.is_stranded(job):
                skip = MutateRun(run=self.run_id, edits=(Skip(job=job.id),))
                self.counts["stranded call"] += self.order(skip)
                continue
            top = job
            while top.added is not None:
                top = self.run.jobs[top.added.by]
            if top is not job:
                self.rerun(top.id)

    def is_stranded(self, job):
        """A failed call of a graph fails the run, and no rerun reaches it once its caller is replaced."""
        caller = job.added and self.run.jobs[job.added.by]
        is_done = caller and caller.state == "COMPLETED" and job.id not in self.run.tolerated
        above = is_done and caller.added
        return above and attempt_of(above) < self.run.jobs[above.by].attempts

    def has_completed(self, name):
        return self.run.jobs[name].state == "COMPLETED"

    def cancelled(self):
        return [job.id for job in self.run.jobs.values() if job.state == "CANCELLED"]

    def compare(self):
        validate(self.machine.state)
        params = {**self.run.parameters, "p": self.param}
        self.compare_run(self.run, self.jobs, params)
        self.counts["compared"] += 1

    def compare_run(self, run, jobs, params):
        marks = {name: mark.action for name, mark in getattr(run, "marks", {}).items()}
        self.counts["marked"] += len(marks)
        expected = Interpreter(jobs, params, self.world, marks).results
        manifests = self.machine.state.artifacts.get(run.id, {})
        for name in dict.fromkeys([*expected, *run.jobs]):
            if name == "alert":  # whether it ran depends on the failures
                continue
            assert name in run.jobs, f"{name} is missing"
            job, wanted = run.jobs[name], expected.get(name)
            is_hit = job.reason.startswith("nothing has changed")
            self.counts["cache hit"] += is_hit
            about = f"{name} ({'cached' if is_hit else 'rerun' if run.reopened else 'first run'})"
            state = "FAILED" if job.state == "DEAD" else job.state
            assert state == (wanted.state if wanted else "SKIPPED"), f"state of {about}"
            if job.state == "COMPLETED":
                assert json.loads(job.output or "null") == wanted.output, f"output of {about}"
                files = self.worker.files_of(manifests.get(name))
                assert wanted.items is not None or files == wanted.files, f"files of {about}"
                below = self.machine.state.runs.get(subrun_of(run, job))
                if below and name not in marks:
                    self.counts["sub-run"] += 1
                    self.compare_run(below, self.world.saved[below.pipeline], below.parameters)

    def report(self):
        """Return the pipelines, the commands and the last run's jobs, for debugging a seed."""
        lines = [f"{name}: {job}" for name, jobs in self.world.saved.items() for job in jobs]
        quiet = ("AdvanceTime", "PublishBlob", "SavePipeline")
        lines += [str(one)[:130] for one in self.machine.log if type(one).__name__ not in quiet]
        jobs = self.run.jobs.values() if self.run_id else ()
        return "\n".join(lines + [f"{j.id} {j.state.value} {j.output} {j.reason}" for j in jobs])


class TolerantScenario(Scenario):
    """Jobs and items that are allowed to fail do so often, and are repaired at random.

    The interpreter is told which have failed in the end. It decides whether the run may complete with
    those, and what every other job must have been given.
    """

    is_tolerant = True

    def end_attempt(self, attempt, trouble):
        name = attempt.job.partition(".")[0]
        jobs = [job for jobs in self.world.saved.values() for job in jobs]
        may_fail = any(job["id"] == name and "allow_failure" in job for job in jobs)
        if may_fail and self.chance(0.3):
            left = self.worker.manifest({f"{attempt.job}.txt": HALF_WRITTEN})
            self.order(FinishAttempt(attempt=attempt.id, exit_code=1, artifacts=left))
        else:
            super().end_attempt(attempt, trouble)

    def rerun_failed(self, job):
        """A sub-run that is repaired by itself starts nothing in its parent, which stays partial."""
        super().rerun_failed(job)
        if any(
            self.machine.run(one).reopened
            for one in self.machine.state.families.get(self.run_id, ())
        ):
            self.owed += [one["id"] for one in self.jobs if "with" in one]

    def compare(self):
        self.world.broken, self.world.half_written = set(), set()
        shown = self.machine.run_view(self.run_id).tolerated
        assert shown == self.note_failures(self.run), "the run hides a failure"
        super().compare()

    def note_failures(self, run):
        count, state = 0, self.machine.state
        self.world.half_written |= run.marks.keys() & state.artifacts.get(run.id, {}).keys()
        for job in run.jobs.values():
            if job.state in ("FAILED", "DEAD") and job.id not in run.foreach:
                count += 1
                self.counts["tolerated item" if "." in job.id else "tolerated job"] += 1
                self.world.broken.add(job.id)
                if job.id in state.artifacts.get(run.id, ()):
                    self.world.half_written.add(job.id)
            elif job.state == "COMPLETED" and (below := state.runs.get(subrun_of(run, job))):
                count += 0 if job.id in run.marks else self.note_failures(below)
        return count


class CallScenario(Scenario):
    """The same with function calls, which make calls of their own.

    A run is either a graph, or an open run whose client passes on the values of resolved futures. Those
    values never change afterwards, so nothing changes the inputs of an open run while it lasts.
    """

    worker_type = CallWorker
    repairs = ("rerun", "cancel")  # every value is compared

    def draw_jobs(self):
        self.calls, self.unsent = self.generator.calls(), []
        self.futures = None  # of an open run: the values that its client has got
        return self.calls

    def submit(self, run):
        graph, nodes = Pipeline("calls"), {}
        self.futures = {} if self.chance(0.35) else None
        self.jobs = self.calls if self.futures is None else self.calls[:1]
        self.unsent = self.calls[len(self.jobs) :]
        for job in self.jobs:
            nodes[job["id"]] = self.add(graph, job, [nodes[one] for one in job["inputs"]])
        bundle = self.worker.put(self.world.project)
        open_ms = 0 if self.futures is None else OPEN_MS
        self.run_id = run
        self.machine.do(
            SubmitRun(run=run, name="calls", jobs=graph.specs(), bundle=bundle, open_ms=open_ms)
        )

    def add(self, graph, job, inputs):
        return add_call(graph, job["id"], job["plan"], inputs, job["options"] | {"env": job["env"]})

    def change_an_input(self):
        job = self.dice.choice(self.calls)
        self.futures = None
        match self.dice.randrange(6):
            case 0:
                self.world.project["lock"] += "x"
            case 1:
                self.rotate_secret()
            case 2 | 3:
                self.generator.edit_call(job)
            case _:
                self.change_data(job)
                self.change_data(self.calls[0])

    def change_data(self, job):
        if self.futures is None:
            super().change_data(job)

    def edit(self, job):
        if self.futures is None:
            super().edit(job)

    def new_code(self, job):
        if self.futures is None:
            super().new_code(job)

    def deploy_fix(self, job):
        """Its runs are not of a saved pipeline."""

    def turn(self, *, trouble):
        if self.futures is not None and self.chance(0.3):
            self.serve_open_run()
        else:
            super().turn(trouble=trouble)

    def serve_open_run(self):
        """Its client reads results, sends the next call, and renews the lease or closes the run."""
        views = [self.worker.view(self.run_id, job["id"]) for job in self.jobs]
        for view in views:
            if view.state == "COMPLETED" and view.id not in self.futures:
                assert not view.transient, f"the result of {view.id} cannot be read"
                self.futures[view.id] = self.worker.value(view.output, view.blob)
        if self.unsent and self.futures.keys() >= {*self.unsent[0]["inputs"]}:
            graph, job = Pipeline("calls"), self.unsent[0]
            self.add(graph, job, [self.futures[one] for one in job["inputs"]])
            was_over = bool(self.run.ended_ms)
            if self.order(addition(self.run_id, graph.specs())):
                self.counts["open run reopened" if was_over else "call in an open run"] += 1
                self.jobs.append(self.unsent.pop(0))
        elif self.chance(0.5) and self.run.open_until_ms:
            assert not self.run.ended_ms, "an open run has ended"
            is_stuck = all(view.over for view in views)
            self.order(KeepRunOpen(run=self.run_id, open_ms=0 if is_stuck else OPEN_MS))

    def end_attempt(self, attempt, trouble):
        if attempt.id in self.worker.results:
            super().end_attempt(attempt, trouble)
        elif self.chance(trouble / 3):
            self.interrupt(attempt)
        elif (command := self.worker.unsent.get(attempt.id)) is not None:
            outcome = self.machine.apply(command, attempt=attempt.id)
            if isinstance(outcome, Applied):
                self.counts["nested call" if outcome.value else "nested call found again"] += 1
                del self.worker.unsent[attempt.id]
            else:
                assert outcome.code in ("settling", "attempt_not_live"), outcome
        else:
            self.wait_for(attempt, self.worker.view(attempt.run, self.worker.children[attempt.id]))

    def wait_for(self, attempt, child):
        """The attempt lends its slot until its call is over, and has it back before it goes on."""
        if not child.over:
            waits = (Wait(run=attempt.run, jobs=(child.id,)),)
            self.counts["slot lent"] += self.order(LendSlot(waits=waits), attempt=attempt.id)
            self.machine.wait(self.dice.choice([0, 1000]))
            return
        self.order(RecallSlot(), attempt=attempt.id)
        self.order(ReturnSlot(attempt=attempt.id))
        if child.state == "COMPLETED":
            self.worker.resume(attempt, self.worker.value(child.output, child.blob))
        else:
            self.order(FinishAttempt(attempt=attempt.id, exit_code=1))

    def finish(self):
        super().finish()
        for _ in range(TURNS_MAX):
            if not self.unsent:
                return
            if self.run.cancelled:  # It takes no calls, although all that it has are completed.
                self.counts["idle open run cancelled"] += self.rerun(self.jobs[-1]["id"])
            self.serve_open_run()
            super().finish()
        raise AssertionError(f"calls are never sent: {self.unsent}")

    def compare(self):
        validate(self.machine.state)
        for name, wanted in call_results(self.calls, self.world).items():
            view = self.worker.view(self.run_id, name)
            assert view.state == "COMPLETED", f"state of {name}"
            found = self.worker.value(view.output, view.blob)
            assert repr(found) == repr(wanted), f"result of {name}"
            if self.futures and name in self.futures:
                assert repr(self.futures[name]) == repr(wanted), f"future of {name}"
                self.counts["future compared"] += 1
            self.counts["cached call"] += self.run.jobs[name].reason.startswith(
                "nothing has changed"
            )
            self.counts["large result"] += view.blob is not None
        self.counts["calls compared"] += 1


SCENARIOS = (Scenario, TolerantScenario, CallScenario)
