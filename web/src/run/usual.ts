// How long the jobs of a pipeline usually take, by its last runs.

import { useEffect, useState } from "react";
import type { PipelineHistory } from "../api/activity";
import { useLive } from "../state/live";

export type Usual = ReadonlyMap<string, number>; // job → ms; only those that have completed before

const NONE: Usual = new Map();
const TYPING_MS = 200; // in the constructor the name changes with every key

export function useUsual(pipeline: string): Usual {
  const { client } = useLive();
  const [known, setKnown] = useState({ pipeline: "", usual: NONE });
  useEffect(() => {
    let isWanted = pipeline !== "";
    async function ask() {
      const { jobs } = await client.get<PipelineHistory>(`/api/v1/pipelines/${encodeURIComponent(pipeline)}/history`);
      if (isWanted) setKnown({ pipeline, usual: new Map(jobs.filter((job) => job.usual_ms > 0).map((job) => [job.id, job.usual_ms])) });
    }
    const timer = setTimeout(() => isWanted && ask().catch(() => undefined), TYPING_MS); // pages can do without
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, [client, pipeline]);
  return known.pipeline === pipeline ? known.usual : NONE;
}
