// What can be done with one job: cancel it, or run it again in its run.

import { useState } from "react";
import type { JobView } from "../api/types";
import { name } from "../api/who";
import { useLive } from "../state/live";
import type { Act } from "../ui/act";
import { Confirm } from "../ui/confirm";
import { isOver } from "../ui/states";
import { hasFailed } from "./attempts";

export function JobActions({ job, act, onAgain }: { readonly job: JobView; readonly act: Act; readonly onAgain: () => void }) {
  const { client } = useLive();
  const [isAsking, setAsking] = useState(false);
  const post = (path: string, body?: unknown) => client.change("POST", `/api/v1/runs/${encodeURIComponent(job.run)}/${path}`, body);
  const own = `jobs/${encodeURIComponent(job.id)}`;
  if (!isOver(job.state)) {
    return (
      <>
        <button type="button" className="danger" onClick={() => setAsking(true)}>
          Cancel job
        </button>
        {isAsking && (
          <Confirm title={`Cancel ${job.id}?`} verb="Cancel job" refusal="Go back" act={() => post(`${own}/cancel`)} onClose={() => setAsking(false)}>
            Its downstream jobs are also cancelled.
          </Confirm>
        )}
      </>
    );
  }
  const again = (path: string, body?: unknown) => void act.run(() => post(path, body).then(onAgain));
  return (
    <>
      {job.state === "COMPLETED" && (
        <button type="button" disabled={act.isBusy} onClick={() => again(`${own}/retry`)} title="Rerun only this job; completed downstream jobs keep their results">
          Rerun this job
        </button>
      )}
      <button
        type="button"
        className={hasFailed(job) ? "primary" : undefined}
        disabled={act.isBusy}
        onClick={() => again("changes", { edits: [{ edit: "rerun", job: job.id }], by: name() })}
        title="Rerun this job and all downstream jobs"
      >
        Rerun from here
      </button>
    </>
  );
}
