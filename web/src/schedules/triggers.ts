// What triggers are called, for people.

import type { TriggerView } from "../api/types";
import type { Standing } from "./words";

const SENDERS: Readonly<Record<string, string>> = {
  github: "GitHub",
  gitlab: "GitLab",
  stripe: "Stripe",
  slack: "Slack",
  standard: "Standard Webhooks",
};

/** "a web hook of GitHub", "the end of etl". */
export function waitsFor({ spec }: TriggerView): string {
  switch (spec.on) {
    case "webhook":
      return `a web hook of ${SENDERS[spec.what] ?? spec.what}`;
    case "pipeline":
      return `the end of ${spec.what}`;
    case "files":
      return `files that arrive at ${spec.what}`;
    default:
      return `a change of the key ${spec.what}`;
  }
}

/** How it fares, in a word. */
export function fares(trigger: TriggerView): Standing {
  if (trigger.is_paused) return { state: "WAITING", label: "paused" };
  if (trigger.problem !== "") return { state: "FAILED", label: "failing" };
  return { state: "COMPLETED", label: "active" };
}
