"""Where a run's date reaches a cached job without being named by it. Owns `Run.uses_dates`.

Every scheduled run has a date, so this applies only to pipelines that use dates: others would lose all
their cache hits.
"""

from __future__ import annotations

from titan.fsm.inputs.code import bundle_of
from titan.fsm.jobs.retry_policy import decode_spec
from titan.fsm.runs.subrun_links import subrun_of
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.watched import read_only
from titan.spec import date_uses
from titan.spec.namespaces import qualified
from titan.spec.unseen_code import may_run_unseen


def note_uses(state: State, run: Run) -> None:
    """A run with a date is new or reopened. A sub-run counts as part of the runs above it."""
    above = state.runs.get(run.parent_run)
    if run.uses_dates or (above is not None and above.uses_dates) or _uses_dates(state, run):
        run.uses_dates = True
        while above is not None and not above.uses_dates:
            above.uses_dates = True
            above = state.runs.get(above.parent_run)


def _uses_dates(state: State, run: Run) -> bool:
    if not run.pipeline or run.is_backfill or not (run.schedule or run.trigger or run.parent_run):
        return True  # a person has asked for the date
    key = qualified(run.namespace, run.pipeline)
    saved, ledger = state.pipelines.get(key), state.ledgers.get(key)
    version = saved.versions.get(run.pipeline_version, saved.latest) if saved else None
    texts = [one.key for one in run.concurrency]
    if version is not None:
        texts += version.labels.values()
    jobs = read_only(run.jobs).values()
    return (
        (ledger is not None and bool(ledger.trigger))
        or (version is not None and any(one.type == "date" for one in version.inputs.values()))
        or any(one.has_expressions for one in state.schedules.values() if one.pipeline == key)
        or any(date_uses.asks_for_date(one) for text in texts for one in date_uses.in_text(text))
        or any(_names_date(job) for job in jobs)
    )


def follows_other_dates(state: State, run: Run) -> bool:
    """Whether it waits for other runs by date. They are above all of its jobs."""
    ledger = state.ledgers.get(qualified(run.namespace, run.pipeline))
    trigger = ledger and state.triggers.get(qualified(run.namespace, ledger.trigger))
    return bool(trigger and (trigger.spec.upstream or trigger.spec.previous_date))


def _names_date(job: Job) -> bool:
    if date_uses.READS_DATE.search(job.spec):
        return True
    if not job.features & Feature.EXPRESSIONS:
        return False
    return any(map(date_uses.asks_for_date, date_uses.of_job(decode_spec(job))))


def may_read_date(state: State, run: Run, job: Job) -> bool:
    """Whether the job may do something else on another date."""
    if (below := state.runs.get(subrun_of(run, job))) is not None:
        return below.uses_dates
    spec = decode_spec(job)
    return _names_date(job) or may_run_unseen(spec, has_project=bool(bundle_of(run, spec)))
