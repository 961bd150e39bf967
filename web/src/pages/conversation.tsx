// An agent's steps as a conversation, in the order in which they were recorded. All texts are shown as plain text.

import { Fragment } from "react";
import type { StepView } from "../api/types";
import { duration } from "../ui/time";
import { costWords } from "./step-tree";

type Message = StepView["messages"][number];

const LABELS = new Map([
  ["tool_call", "calls"],
  ["tool_result", "tool"],
  ["request", "asks"],
  ["approved", "decision"],
  ["denied", "decision"],
]);

/** Leaves out the bookkeeping of adapters and waits. */
const isShown = (step: StepView) => step.messages.length > 0 || Object.keys(step.units).length > 0 || !step.work.startsWith("titan.");

export function Conversation({ steps, numbers }: { readonly steps: readonly StepView[]; readonly numbers: ReadonlyMap<number, number> }) {
  const shown = steps.filter(isShown);
  const hasRetries = steps.some((step) => step.is_replayed);
  return (
    <ol className="conversation" aria-label="Conversation">
      {shown.map((step, at) => (
        <Fragment key={step.key}>
          {hasRetries && step.attempt !== shown[at - 1]?.attempt && (
            <li className="attempt-start">{numbers.has(step.attempt) ? `attempt ${numbers.get(step.attempt)}` : "an earlier attempt"}</li>
          )}
          <Turn step={step} />
        </Fragment>
      ))}
    </ol>
  );
}

function Turn({ step }: { readonly step: StepView }) {
  const messages = step.messages.length > 0 ? step.messages : [{ role: "step", name: step.name, text: step.result }];
  const cost = costWords(new Map(Object.entries(step.units)));
  return (
    <li className="turn">
      <div>
        {messages.map((message, at) => (
          <div key={at} className="said" data-role={message.role}>
            <span title={message.name}>{LABELS.get(message.role) ?? message.role}</span>
            <p>{textOf(message)}</p>
          </div>
        ))}
      </div>
      <small>
        {step.is_replayed && (
          <span className="replayed" title="The latest attempt started with this step's record">
            replayed
          </span>
        )}
        {cost !== "" && <span>{`${cost}, ${duration(step.duration_ms)}`}</span>}
      </small>
    </li>
  );
}

export function textOf({ role, name, text }: Message): string {
  if (role === "tool_call") return `${name}(${text})`;
  if (role === "request") return `${text} at gate ${name}`;
  return role === "user" || role === "assistant" ? text : [name, text].filter(Boolean).join(": ");
}
