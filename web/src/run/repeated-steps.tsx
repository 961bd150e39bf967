// How many recorded steps a rerun would repeat, for the buttons that do not open the repair dialog.

import { useEffect, useState } from "react";
import type { components } from "../api/schema";
import { useLive } from "../state/live";
import { countOf } from "../ui/count";
import type { Selection } from "./repair";

type RepairView = components["schemas"]["RepairView"];

// A preview that fails counts as none: the rerun itself then reports the problem.
export function useStepCount(): (selection: Selection) => Promise<number> {
  const { client } = useLive();
  return (selection) =>
    client.change<RepairView>("POST", "/api/v1/repairs/preview", selection).then(
      (view) => view.runs.reduce((sum, run) => sum + (run.repeated_steps ?? 0), 0),
      () => 0,
    );
}

export function RepeatedSteps({ selection, children }: { readonly selection: Selection; readonly children: (steps: string) => string }) {
  const countSteps = useStepCount();
  const [count, setCount] = useState(0);
  useEffect(() => void countSteps(selection).then(setCount), [JSON.stringify(selection)]);
  return count === 0 ? null : <p className="notice">{children(countOf(count, "recorded step"))}</p>;
}
