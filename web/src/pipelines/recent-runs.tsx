// The grid on a pipeline's page, and the choice of its columns: runs, dates, the values of a parameter, or a schedule's times.

import type { PipelineHistory } from "../api/activity";
import type { PipelineView, Scheduled } from "../api/types";
import { SCHEDULED_TIME } from "../runs/origin";
import { setParams, useParams } from "../state/params";
import { useWholeList } from "../state/refetched";
import { Empty, Panel } from "../ui/parts";
import { RUN_DATE } from "./columns";
import { Grid } from "./grid";
import { ParameterGrid } from "./parameter-grid";

const LAST = ["25", "50", "100", "400"] as const;

export const lastOf = (wanted: string | null): string => LAST.find((each) => each === wanted) ?? LAST[0];

export function RecentRuns({ name, history, saved }: { readonly name: string; readonly history: PipelineHistory; readonly saved: PipelineView | null }) {
  const address = useParams();
  const limit = lastOf(address.get("last"));
  const schedule = address.get("schedule") ?? "";
  const by = schedule === "" ? (address.get("by") ?? "") : "";
  const schedules = (useWholeList<Scheduled>("/api/v1/schedules") ?? []).filter((each) => each.schedule.pipeline === name);
  const parameters = Object.keys({ ...saved?.inputs, ...history.parameters }).filter((each) => each !== SCHEDULED_TIME);
  function choose(key: string) {
    const [field = "", value = ""] = key.split(/=(.*)/s);
    setParams({ by: "", schedule: "", until: "", ...(field !== "" && { [field]: value }) });
  }
  const choosers = (
    <span className="grid-tools">
      {(saved !== null || parameters.length > 0) && (
        <select aria-label="Columns" value={schedule ? `schedule=${schedule}` : by ? `by=${by}` : ""} onChange={(event) => choose(event.target.value)}>
          <option value="">by run</option>
          <option value={`by=${RUN_DATE}`}>by date</option>
          {parameters.map((each) => (
            <option key={each} value={`by=${each}`}>
              by {each}
            </option>
          ))}
          {schedules.map(({ schedule: each }) => (
            <option key={each.name} value={`schedule=${each.name}`}>
              by schedule {each.name}
            </option>
          ))}
        </select>
      )}
      <select aria-label="Runs shown" value={limit} onChange={(event) => setParams({ last: event.target.value })}>
        {LAST.map((each) => (
          <option key={each} value={each}>
            last {each}
          </option>
        ))}
      </select>
    </span>
  );
  return (
    <Panel title="Recent runs" actions={choosers}>
      {by !== "" || schedule !== "" ? (
        <ParameterGrid key={`${by}=${schedule}`} name={name} saved={saved} by={by} schedule={schedule} limit={limit} last={history.parameters} />
      ) : (
        <>
          {history.total === 0 ? <Empty>No runs yet. Click Run… to start one.</Empty> : <Grid history={history} />}
          {history.is_cut && <Empty>Showing {history.jobs.length} jobs, failed jobs first.</Empty>}
        </>
      )}
    </Panel>
  );
}
