// Finds the agent of a run that consists of one, so that its page can open with the conversation.

import { useEffect, useMemo, useState } from "react";
import type { JobView, Page, StepView } from "../api/types";
import { useLive } from "../state/live";

const JOBS_MAX = 200; // an agent and the gates of its requests
const FIRST_STEPS = 20;

/** Returns the run's only started job if its first steps have messages and no job depends on another, else "". */
export function useAgent(jobs: ReadonlyMap<string, JobView>): string {
  const { client } = useLive();
  const [agent, setAgent] = useState("");
  const only = useMemo(() => {
    const all = jobs.size <= JOBS_MAX ? [...jobs.values()] : [];
    const started = all.filter((job) => job.attempts > 0);
    return started.length === 1 && all.every((job) => job.parents.length === 0) ? started[0] : undefined;
  }, [jobs]);
  const { run = "", id = "", state = "" } = only ?? {};
  useEffect(() => {
    if (id === "") return;
    let isHere = true;
    client
      .get<Page<StepView>>(`/api/v1/runs/${encodeURIComponent(run)}/jobs/${encodeURIComponent(id)}/steps?limit=${FIRST_STEPS}`)
      .then((page) => isHere && setAgent(page.items.some((step) => step.messages.length > 0) ? id : ""))
      .catch(() => undefined); // The page then stays with the graph.
    return () => {
      isHere = false;
    };
  }, [client, run, id, state]);
  return agent === id ? agent : "";
}
