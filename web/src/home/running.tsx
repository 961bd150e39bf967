// The runs that go on: the job that each is at, and when it will probably end.

import { Link } from "wouter";
import type { Activity, LiveRun } from "../api/activity";
import { runPath } from "../paths";
import { At } from "../runs/at";
import { useTimeText } from "../state/now";
import { Empty, Panel, Progress, StateSign } from "../ui/parts";
import { RelativeTime } from "../ui/relative-time";
import { dateTime, roughly } from "../ui/time";

const SHOWN = 8;
const ABOUT_NOW_MS = 3000;

export function Running({ activity }: { readonly activity: Activity | null }) {
  const more = (activity?.live_total ?? 0) - SHOWN;
  return (
    <Panel title="Running now" actions={<Link href="/runs">{more > 0 ? `${more.toLocaleString("en")} more` : "all runs"}</Link>}>
      {activity?.live_total === 0 && <Empty>No runs are in progress.</Empty>}
      <ul className="live-runs">{activity?.live.slice(0, SHOWN).map((live) => <Row key={live.run.id} live={live} />)}</ul>
    </Panel>
  );
}

export function expectedEnd(endMs: number, nowMs: number): string {
  if (Math.abs(endMs - nowMs) < ABOUT_NOW_MS) return "finishing soon";
  return endMs > nowMs ? `about ${roughly(endMs - nowMs)} left` : `${roughly(nowMs - endMs)} longer than usual`;
}

function Row({ live: { run, expected_end_ms } }: { readonly live: LiveRun }) {
  const end = useTimeText((nowMs) => expectedEnd(expected_end_ms, nowMs));
  return (
    <li>
      <span>
        <Link href={runPath(run.id)} className="subject">
          <StateSign state={run.state} /> {run.name}
        </Link>{" "}
        <At run={run} />
      </span>
      <Progress counts={run.counts ?? run.jobs} />
      {expected_end_ms > 0 ? (
        <small title={`Estimated to finish ${dateTime(expected_end_ms)}, based on previous runs`}>{end}</small>
      ) : (
        <small>
          started <RelativeTime ms={run.created_ms} />
        </small>
      )}
    </li>
  );
}
