// All pipelines: those that have runs, the one that ran last first, then those that are only saved.

import type { PipelineSummary } from "../api/activity";
import type { PipelineView } from "../api/types";
import { useRefetched, useWholeList } from "../state/refetched";

export interface KnownPipeline extends PipelineSummary {
  readonly saved?: PipelineView;
}

export function usePipelines(): KnownPipeline[] | null {
  const saved = useWholeList<PipelineView>("/api/v1/pipelines");
  const ran = useRefetched<PipelineSummary>("/api/v1/activity/pipelines");
  if (saved === null || ran === null) return null;
  const known = new Map<string, KnownPipeline>(ran.map((each) => [each.name, each]));
  for (const each of saved) known.set(each.name, { name: each.name, usual_ms: 0, runs: [], ...known.get(each.name), saved: each });
  return [...known.values()];
}
