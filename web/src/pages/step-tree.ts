// The steps of a job as a tree. What a step has spent includes the steps inside of it.

import type { StepView } from "../api/types";

export interface StepNode {
  readonly step: StepView;
  readonly inside: readonly StepNode[];
  readonly spent: ReadonlyMap<string, number>;
}

/** In the order in which they began. Those inside of a step that is still under way stand at the top. */
export function asTree(steps: readonly StepView[]): StepNode[] {
  const groups = new Map<string, StepView[]>(steps.map((step) => [step.key, []]));
  const top: StepView[] = [];
  const began = (step: StepView) => step.ended_ms - step.duration_ms;
  for (const step of [...steps].sort((a, b) => began(a) - began(b))) (groups.get(step.above) ?? top).push(step);
  const node = (step: StepView): StepNode => {
    const inside = (groups.get(step.key) ?? []).map(node);
    return { step, inside, spent: spentBy(inside, step.units) };
  };
  return top.map(node);
}

export function spentBy(nodes: readonly StepNode[], own: StepView["units"] = {}): Map<string, number> {
  const sum = new Map(Object.entries(own));
  for (const node of nodes) for (const [unit, amount] of node.spent) sum.set(unit, (sum.get(unit) ?? 0) + amount);
  return sum;
}

const DOLLARS = new Intl.NumberFormat("en", { style: "currency", currency: "USD", maximumFractionDigits: 6 });

/** Formats spent units, with `microusd` in dollars. */
export function costWords(spent: ReadonlyMap<string, number>): string {
  return [...spent].map(([unit, amount]) => (unit === "microusd" ? DOLLARS.format(amount / 1e6) : `${amount.toLocaleString("en")} ${unit}`)).join(", ");
}
