// What stands still until a person acts, each with the means to act: gates, budgets, failures.

import { useState } from "react";
import { Link } from "wouter";
import type { Activity, PipelineFailure } from "../api/activity";
import type { JobView } from "../api/types";
import { name as whoIsHere } from "../api/who";
import { useTail } from "../dead/tail";
import { GateBanner } from "../pages/gate-banner";
import { pipelinePath, runPath } from "../paths";
import { At } from "../runs/at";
import { runsPath } from "../runs/filter";
import { useDecisions } from "../state/decisions";
import { useLive } from "../state/live";
import { useAnswer } from "../state/refetched";
import { useAct } from "../ui/act";
import { Allowed } from "../ui/allowed";
import { countOf } from "../ui/count";
import { Empty, Panel, StateSign } from "../ui/parts";
import { RelativeTime } from "../ui/relative-time";
import { WaitingBudget } from "./budget";

const SHOWN = 4; // of each kind, before somebody asks for more

export function NeedsYou({ activity }: { readonly activity: Activity | null }) {
  const decisions = useDecisions();
  const [isWhole, setWhole] = useState(false);
  const kinds = [
    decisions?.gates.map((gate) => <GateBanner key={`${gate.run}/${gate.id}`} gate={gate} namesRun />) ?? [],
    decisions?.budgets.map((budget) => <WaitingBudget key={budget.id} budget={budget} />) ?? [],
    activity?.failures.map((failure) => <Failure key={`${failure.run.id}@${failure.run.ended_ms}`} failure={failure} />) ?? [],
  ];
  const shown = kinds.flatMap((kind) => (isWhole ? kind : kind.slice(0, SHOWN)));
  const more = (decisions?.total ?? 0) + (activity?.failures_total ?? 0) - shown.length;
  return (
    <Panel title="Needs attention" actions={<Link href={runsPath({ state: "failed" })}>all failed runs</Link>}>
      {shown.length === 0 && <Empty>{decisions === null || activity === null ? "Loading…" : "No pending approvals, and no failures since yesterday."}</Empty>}
      <div className="needs">{shown}</div>
      {more > 0 && (
        <p className="more">
          {isWhole ? (
            <Link href="/runs">and {more} more</Link>
          ) : (
            <button type="button" className="quiet" onClick={() => setWhole(true)}>
              Show {more} more
            </button>
          )}
        </p>
      )}
    </Panel>
  );
}

function Failure({ failure: { run, count, has_recovered } }: { readonly failure: PipelineFailure }) {
  const { client } = useLive();
  const act = useAct();
  const [job] = run.at;
  const replay = () => client.change("POST", `/api/v1/runs/${run.id}/changes`, { edits: [{ edit: "rerun_failed" }], by: whoIsHere() });
  return (
    <article className={has_recovered ? "need state-skipped" : "need state-failed"} aria-label={`Failure of ${run.name}`}>
      <div>
        <header>
          <Link href={runPath(run.id, job)} className="subject">
            <StateSign state={run.state} /> {run.name}
          </Link>
          <At run={run} />
          <small>
            {run.ended_ms > 0 ? <RelativeTime ms={run.ended_ms} /> : "still running"} · <Link href={pipelinePath(run.name)}>{countOf(count, "failure")} since yesterday</Link>
            {has_recovered && " · a later run has completed"}
          </small>
        </header>
        {job !== undefined && (run.ended_ms > 0 ? <LastLine run={run.id} job={job} endedMs={run.ended_ms} /> : <LiveLastLine run={run.id} job={job} />)}
        {act.problem !== "" && <p className="problem">{act.problem}</p>}
      </div>
      <Allowed to="submit" thing={{ kind: "submit", name: run.name, labels: run.labels }}>
        <button type="button" disabled={act.isBusy} title="Rerun the failed jobs and their downstream jobs" onClick={() => void act.run(replay)}>
          Replay
        </button>
      </Allowed>
    </article>
  );
}

/** While its run goes on, a job can fail anew without a change in the run's summary. */
function LiveLastLine({ run, job }: { readonly run: string; readonly job: string }) {
  const { answer } = useAnswer<JobView>(`/api/v1/runs/${run}/jobs/${encodeURIComponent(job)}`);
  return answer && <LastLine run={run} job={job} endedMs={answer.ended_ms} />;
}

function LastLine({ run, job, endedMs }: { readonly run: string; readonly job: string; readonly endedMs: number }) {
  const line = useTail(run, job, endedMs).lines?.filter((each) => each.trim() !== "").at(-1);
  return line === undefined ? null : (
    <code className="last-line" title={line}>
      {line}
    </code>
  );
}
