"""Which project files and parameters count for a job with `cache`, and which files a `glob` matches.

The state machine cannot read a bundle. For `cache.files`, and to learn whether a scheduled job reads its
scheduled time, it blocks the job until the leader has (`titan/master/duties/bundle_scans.py`).
It gets a large output that a `foreach` reads in the same way.

Only editions 1 and 2 search code for its use of the date, the index or the parameters. Those rules are
frozen, because old logs replay with them. From edition 3 on, `JobSpec.cache_ignores` decides.
"""

from __future__ import annotations

import hashlib
import re
import zlib
from typing import Any, Final

import msgspec

from titan.api.cache import BundleScan, RecordScan, ScanRequest
from titan.api.states import JobState
from titan.fsm.expressions.filling import data_for
from titan.fsm.files.artifacts import large_output
from titan.fsm.inputs import results, sources
from titan.fsm.inputs.code import bundle_of
from titan.fsm.kernel import timers
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state import lookups
from titan.fsm.state.inputs import BLOCKED_MS, PendingScan
from titan.fsm.state.model import Job, Run, State, declared_parents, inputs_of
from titan.fsm.state.records import instance_id
from titan.fsm.state.watched import read_only
from titan.ids import JobId
from titan.limits import (
    CACHE_PATTERNS_BYTES_MAX,
    EXPRESSION_DATA_BYTES_MAX,
    SCAN_REQUEST_BYTES_MAX,
    SCAN_WAIT_MS,
    SCANS_PENDING_MAX,
)
from titan.spec import dates, editions, job_texts
from titan.spec.cache import (
    DATE,
    INDEX,
    NAMES_DATE,
    NAMES_PARAMETERS,
    NAMES_POSITION,
    NAMES_SCHEDULED_TIME,
    NAMES_TESTS,
)
from titan.spec.code_paths import code_paths, named_paths
from titan.spec.conditions import ITEM_INDEX
from titan.spec.environments import wanted
from titan.spec.expressions import Expression
from titan.spec.model import SCHEDULED_TIME, BlobRef, JobSpec, Scalar
from titan.spec.operations import ExpressionError
from titan.spec.portable import quoted
from titan.spec.unseen_code import may_run_unseen
from titan.spec.version_gates import Since

_UNKNOWN: Final = BundleScan()
_SHORTER_ITEMS: Final = "put the data into an artifact, and list only names or numbers"
# Commands that list the environment, or run code from outside the project.
_UNSCANNED: Final = re.compile(
    rb"\b(?:printenv|env)[ \t]*(?:[|>;)]|$)"
    rb"|(?:^|[;&|(]|\b(?:exec|source|python[0-9.]*|bash|sh|node) |\. )[ \t\"']{0,64}[/~$]"
    rb"|[ \"'][/~$][^\s]{0,255}\.(?:py|sh|js|rb|pl|R|jar)\b",
    re.MULTILINE,
)


def blocks(turn: Turn, run: Run, job: Job, spec: JobSpec) -> bool:
    """Block the job if it needs a scan that has no result yet. Raises `ExpressionError` for a pattern that
    matches no file: a typo would never invalidate the cache."""
    request, pending = _request(turn.state, run, spec), turn.state.scans
    if request is None:
        _refuse_unmatched(next(iter(spec.cache_files or ()), ""))
        return False
    key, known = _key(run, request), inputs_of(run).scans
    is_full = key not in pending and len(pending) >= SCANS_PENDING_MAX
    gives_up = is_full and turn.state.version < Since.NAMED_FILES
    if gives_up or len(msgspec.msgpack.encode(_fields(request))) > SCAN_REQUEST_BYTES_MAX:
        known.setdefault(key, _UNKNOWN)
    if key in known:
        _refuse_unmatched(known[key].unmatched)
        return False
    wait_for(turn, run, job, request)
    return True


def wait_for(turn: Turn, run: Run, job: Job, request: ScanRequest) -> None:
    """Block the job until the scan has a result, or until there may be room for the request."""
    key, pending = _key(run, request), turn.state.scans
    if key in pending or len(pending) < SCANS_PENDING_MAX:
        pending.setdefault(key, PendingScan(run.id, request)).jobs[job.id] = None
        job.not_before_ms = BLOCKED_MS
    else:
        job.not_before_ms = turn.at.now_ms + SCAN_WAIT_MS
        timers.set_timer(turn.state, timers.ASK, run.id, job.id, due_ms=job.not_before_ms)


class UnscannedError(Exception):
    """An expression or a cache hit needs a scan that has no result yet."""

    def __init__(self, request: ScanRequest) -> None:
        self.request = request


def globbed(run: Run, spec: JobSpec, pattern: str) -> list[str]:
    """Return the paths in the job's project that match. Raises `ExpressionError` if there are none,
    and `UnscannedError`."""
    about = f"glob({quoted(pattern[:200])})"
    request = ScanRequest(bundle_of(run, spec), glob=str(pattern))
    if not request.bundle:
        raise ExpressionError(f"{about} needs a project, but the job has none")
    if not pattern or len(pattern) > CACHE_PATTERNS_BYTES_MAX:
        raise ExpressionError(f"{about} is empty or too long")
    found = inputs_of(run).globs.get(_key(run, request))
    if found is None:
        raise UnscannedError(request)
    if not found.paths:
        raise ExpressionError(f"{about} {found.problem or 'cannot read the project'}")
    return zlib.decompress(found.paths).decode().split("\0")


def large_outputs(state: State, run: Run, expression: Expression) -> dict[str, bytes]:
    """Return the outputs in blobs that a `foreach` reads. Raises `ExpressionError` and `UnscannedError`."""
    blobs = {one: large_output(state, run, run.jobs[JobId(one)]) for one in expression.outputs}
    if sum(blob.size for blob in blobs.values() if blob) > EXPRESSION_DATA_BYTES_MAX:
        why = f"reads more than {EXPRESSION_DATA_BYTES_MAX} bytes of outputs"
        raise ExpressionError(f"{why}; {_SHORTER_ITEMS}")
    return {name: _read(run, blob, job=name) for name, blob in blobs.items() if blob}


def _read(run: Run, blob: BlobRef, *, job: str) -> bytes:
    request = ScanRequest(blob.digest, is_output=True)
    found = inputs_of(run).globs.get(_key(run, request))
    if found is None:
        raise UnscannedError(request)
    if not found.paths:
        why = f"{found.problem}; {_SHORTER_ITEMS}" if found.problem else "is on no master"
        raise ExpressionError(f"the output of '{job}' {why}")
    return zlib.decompress(found.paths)


def fits_result(run: Run, job: Job, spec: JobSpec, result: tuple[str, int]) -> bool:
    """Whether a cached result's artifacts agree with the project where its job did not write. Those files
    are part of the result, although `cache.files` may leave them out. Raises `UnscannedError`."""
    # New files in a folder that all instances share are those of the others.
    shared = decode_spec(job).artifacts_out if spec.instance_of else ()
    patterns = tuple(one for one in spec.artifacts_out if one not in shared)
    request = ScanRequest(bundle_of(run, spec), patterns, result=result)
    found = inputs_of(run).scans.get(_key(run, request))
    if found is None and len(msgspec.msgpack.encode(request)) <= SCAN_REQUEST_BYTES_MAX:
        raise UnscannedError(request)
    return found is not None and found.fits_result


def _refuse_unmatched(pattern: str) -> None:
    if pattern:
        raise ExpressionError(f"cache.files: '{pattern}' matches no uploaded project file")


@handles(RecordScan)
def record_scan(state: State, cmd: RecordScan, at: Stamp) -> Outcome:
    """Store the result and unblock the jobs."""
    turn = Turn(state, at)
    pending = state.scans.pop(cmd.key, None)
    if pending is not None and (run := state.runs.get(pending.run)) is not None:
        inputs = inputs_of(run)
        is_list = pending.request.glob or pending.request.is_output
        (inputs.globs if is_list else inputs.scans)[cmd.key] = cmd.scan
        sources.unblock(turn, run, pending.jobs)
    return turn.done()


def project_digest(state: State, run: Run, spec: JobSpec) -> bytes:
    """Return the digest of the project files that count. `spec` is as declared."""
    files = _scan(state, run, spec).files
    if files and run.rules >= Since.NAMED_FILES and (above := _silent_above(state, run, spec)):
        return results.digest(files, sorted(map(results.of_work, above)))
    return files or bundle_of(run, spec).encode()


def _silent_above(state: State, run: Run, spec: JobSpec) -> list[JobSpec]:
    """Return the nearest ancestors that have completed without a result. Only their code tells what they
    have done, and `cache.files` would leave that out."""
    jobs, found = read_only(run.jobs), []
    own = jobs.get(spec.instance_of or spec.id)
    queue = list(declared_parents(run, own)) if own else []
    seen = set(queue)
    for name in queue:
        job = jobs[name]
        sample = jobs.get(instance_id(name, 0), job) if name in run.foreach else job
        is_silent = job.state is JobState.COMPLETED and not results.has_result(state, run, sample)
        if is_silent and name not in run.gates:
            found.append(decode_spec(job))
        if is_silent or name in run.gates:
            queue += (above := [one for one in declared_parents(run, job) if one not in seen])
            seen.update(above)
    return found


def parameters_for(state: State, run: Run, spec: JobSpec) -> dict[str, Scalar]:
    """Return the parameters that the job receives. `spec` is as declared.

    A cached job that shows no use of the scheduled time does not receive it. So it can hit the cache, and
    a hit is correct even if the search has missed a use. The same holds for all parameters and a cached
    call from `submit`, which has its inputs as arguments.
    """
    if ignores_parameters(state, run, spec):
        return {}
    is_passed_on = (run.parent_run or run.trigger) and DATE not in spec.cache_ignores
    if is_passed_on or _sees_time(state, run, spec):
        return run.parameters
    return {name: value for name, value in run.parameters.items() if name != SCHEDULED_TIME}


def ignores_parameters(state: State, run: Run, spec: JobSpec) -> bool:
    """Whether it is a cached call that receives none of its run's parameters."""
    if spec.call is None or not _may_omit_parameters(run, spec):
        return False
    parents = (run.jobs.get(name) for name in spec.depends_on)
    if not all(one is not None and one.output and one.id in spec.call.inputs for one in parents):
        return False  # a parent that passes nothing on has left its work elsewhere
    if _is_declared(spec):
        return True
    if not bundle_of(run, spec):
        return not spec.call.blobs  # they may hold its code
    return _scan(state, run, spec).ignores_parameters


def _is_declared(spec: JobSpec) -> bool:
    return editions.is_current(spec.edition)


def _may_omit_parameters(run: Run, spec: JobSpec) -> bool:
    call = spec.call
    if not (run.parameters and spec.cache_ms and call and call.key) or spec.image:
        return False
    if _is_declared(spec):
        return not call.takes_parameters
    return not NAMES_PARAMETERS.search(msgspec.msgpack.encode(spec))


def date_variables(state: State, run: Run, spec: JobSpec) -> dict[str, str]:
    """Return the variables of the run's date that the job receives, by the rule of `parameters_for`."""
    if not run.date or not _sees_time(state, run, spec):
        return {}
    found = {dates.VARIABLES[key]: one for key, one in dates.by_key(run.date, run.interval).items()}
    merged = lookups.merged_dates(state, run)
    return found | ({dates.MERGED_VARIABLE: ",".join(merged)} if merged else {})


def ignores_position(state: State, run: Run, spec: JobSpec) -> bool:
    """Whether an instance gives the same result at any index. `spec` is as declared.

    The values of its expressions count anyway. Project code of edition 1 was promised that its index
    counts, and may read it in a library.
    """
    if _is_declared(spec):
        return INDEX in spec.cache_ignores
    env = {name: text for name, text in spec.env.items() if name != ITEM_INDEX}
    has_project = bool(bundle_of(run, spec))
    if (
        state.version < Since.MOVED_ITEMS
        or spec.call is not None
        or may_run_unseen(spec, has_project=has_project)
        or NAMES_POSITION.search(msgspec.msgpack.encode(msgspec.structs.replace(spec, env=env)))
    ):
        return False
    if not has_project:
        return not spec.file
    is_new = editions.is_after_first(spec.edition) or spec.more_expressions
    scan = _scan(state, run, spec)
    return (
        is_new
        and scan.ignores_position
        and not (scan.tests_read_position and _names_tests(run, spec))
    )


def _names_tests(run: Run, spec: JobSpec) -> bool:
    texts = [*code_paths(spec), *spec.env.values(), *map(str, run.parameters.values())]
    return bool(NAMES_TESTS.search("\0".join(texts).encode(errors="replace")))


def shows_use_of_time(state: State, run: Run, spec: JobSpec) -> bool:
    """Whether a cached job or its project mentions the date's variables, or cannot be searched."""
    if _is_declared(spec):
        return DATE not in spec.cache_ignores
    is_in_project = bool(bundle_of(run, spec)) and _scan(state, run, spec).reads_scheduled_time
    return is_in_project or not _is_silent_on_time(run, spec)


def _sees_time(state: State, run: Run, spec: JobSpec) -> bool:
    if _is_declared(spec):
        return DATE not in spec.cache_ignores
    if not _may_omit_time(run, spec):
        return True
    if not bundle_of(run, spec):
        return False
    scan = _scan(state, run, spec)
    return scan.reads_scheduled_time or (scan.starts_programs and _dates_unseen_code(run, spec))


def _dates_unseen_code(run: Run, spec: JobSpec) -> bool:
    """Scheduled pipelines of edition 1 that use no date keep their cache hits."""
    return bool(run.date) and (run.uses_dates or editions.is_after_first(spec.edition))


def _may_omit_time(run: Run, spec: JobSpec) -> bool:
    return _is_silent_on_time(run, spec) and not (
        _dates_unseen_code(run, spec)
        and may_run_unseen(spec, has_project=bool(bundle_of(run, spec)))
    )


def _is_silent_on_time(run: Run, spec: JobSpec) -> bool:
    if (
        not (spec.cache_ms and (run.schedule or run.date))
        or run.rules < Since.INPUT_IDENTITY
        or spec.image
    ):
        return False
    if run.date and NAMES_DATE.search(msgspec.msgpack.encode(spec)):  # also a pickled function
        return False
    command = b" ".join((spec.shell, *spec.argv, *spec.args))
    texts = command, *(text.encode() for text in spec.env.values())
    return not any(map(NAMES_SCHEDULED_TIME.search, texts)) and not (
        not spec.file and _UNSCANNED.search(command)
    )


def _scan(state: State, run: Run, spec: JobSpec) -> BundleScan:
    if run.inputs is None or (request := _request(state, run, spec)) is None:
        return _UNKNOWN
    return run.inputs.scans.get(_key(run, request), _UNKNOWN)


def _request(state: State, run: Run, spec: JobSpec) -> ScanRequest | None:
    bundle = bundle_of(run, spec)
    if bundle and spec.cache_files is not None:
        files, code = spec.cache_files, code_paths(spec)
        if run.rules >= Since.NAMED_FILES or spec.more_expressions:
            try:
                files, named = _evaluated(state, run, spec)
            except ExpressionError:  # the job fails for it
                return ScanRequest(bundle)
            above = _silent_above(state, run, spec) if run.rules >= Since.NAMED_FILES else ()
            named += [path for one in above for path in code_paths(one)]
            code = tuple(dict.fromkeys((*code, *named)))
        return ScanRequest(
            bundle,
            (*files, *_setup_key(spec)),
            code,
            bool(wanted(spec.environment)),
            ignores_tools=editions.is_current(spec.edition),
        )
    if _is_declared(spec):
        return None
    may_move = spec.cache_ms and spec.instance_of and editions.is_after_first(spec.edition)
    is_asked = (may_move and run.rules >= Since.MOVED_ITEMS) or _may_omit_time(run, spec)
    is_asked = is_asked or _may_omit_parameters(run, spec)
    return ScanRequest(bundle) if bundle and is_asked else None


def _evaluated(state: State, run: Run, spec: JobSpec) -> tuple[tuple[str, ...], list[str]]:
    """Return `cache.files` with values, and the paths that the job names through values or its item."""

    def value_of(expression: Expression) -> Any:
        data = data_for(state, run, spec, expression)
        if "job" in data:
            data["job"]["attempt"] = 1  # as in `identity.py`
        return expression.value(data)

    known = (
        job_texts.filled(spec, value_of, version=state.version) if spec.more_expressions else spec
    )
    return known.cache_files or (), [
        *filter(None, [known.requirements_file]),
        *named_paths(spec, value_of),
    ]


def _setup_key(spec: JobSpec) -> tuple[str, ...]:
    return () if spec.setup is None else spec.setup.key


def _key(run: Run, request: ScanRequest) -> str:
    return hashlib.sha256(msgspec.msgpack.encode((run.id, _fields(request)))).hexdigest()[:32]


def _fields(request: ScanRequest) -> tuple[Any, ...]:
    """Without the fields that earlier versions lack, whose logs hold the keys."""
    fields = msgspec.structs.astuple(request)[: None if request.is_output else -1]
    if request.ignores_tools or request.is_output:
        return fields
    return fields[: -1 if request.result else -2 if request.glob else -3]
