// What a rerun would repeat or discard: recorded steps, checkpoints and unread signals.

import { useEffect, useState } from "react";
import type { components } from "../api/schema";
import { useLive } from "../state/live";
import { countOf } from "../ui/count";
import type { Selection } from "./repair";

type RepairView = components["schemas"]["RepairView"];
type RunRepair = components["schemas"]["RunRepair"];

interface Preview {
  readonly losses: string;
  readonly mayNeedStartOver: boolean; // which only the repair dialog offers
}

function progressWords(steps = 0, checkpoints = 0, signals = 0): string {
  const counts = Object.entries({ "recorded step": steps, checkpoint: checkpoints, "unread signal": signals });
  return counts.flatMap(([noun, count]) => (count > 0 ? [countOf(count, noun)] : [])).join(" and ");
}

/** What these repairs repeat and discard in all, or "" if they keep everything. */
export function lossWords(runs: readonly RunRepair[]): string {
  const total = (field: "repeated_steps" | "discarded_checkpoints" | "discarded_signals") => runs.reduce((sum, run) => sum + (run[field] ?? 0), 0);
  const steps = progressWords(total("repeated_steps"));
  const others = progressWords(0, total("discarded_checkpoints"), total("discarded_signals"));
  return [steps && `${steps} will run again.`, others && `${others} will be discarded.`].filter(Boolean).join(" ");
}

// A preview that fails counts as none: the rerun itself then reports the problem.
export function usePreview(): (selection: Selection) => Promise<Preview> {
  const { client } = useLive();
  return (selection) =>
    client.preview<RepairView>("POST", "/api/v1/repairs/preview", selection).then(
      (view) => ({ losses: lossWords(view.runs), mayNeedStartOver: view.refused.some((run) => run.refused === "not_ready") }),
      () => ({ losses: "", mayNeedStartOver: false }),
    );
}

export function RepeatedSteps({ selection }: { readonly selection: Selection }) {
  const preview = usePreview();
  const [losses, setLosses] = useState("");
  useEffect(() => void preview(selection).then((found) => setLosses(found.losses)), [JSON.stringify(selection)]);
  return losses === "" ? null : <p className="notice">Up to {losses}</p>;
}
