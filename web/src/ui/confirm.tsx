// A question before something that cannot be taken back. Cancel has the focus; Escape says no.

import type { ReactNode } from "react";
import { warningsOf } from "../api/warnings";
import { useAct } from "./act";
import { Dialog } from "./dialog";
import type { DryRun } from "./dry-run";
import { Warnings } from "./warnings";

interface Props {
  readonly title: string;
  readonly verb: string;
  readonly refusal?: string; // the other button, where "Cancel" would be taken for the verb
  readonly children: ReactNode;
  readonly plan?: DryRun<unknown>; // nothing can be confirmed without its answer
  readonly act: () => Promise<unknown>;
  readonly onClose: () => void;
  readonly onDone?: () => void;
  readonly isDanger?: boolean;
  readonly isReady?: boolean;
}

export function Confirm({ title, verb, refusal = "Cancel", children, plan, act, onClose, onDone, isDanger = true, isReady = true }: Props) {
  const state = useAct();
  const warnings = warningsOf(plan?.answer);
  const effects = ((plan?.answer as { effects?: readonly string[] } | null | undefined)?.effects ?? []).filter((text) => !warnings.includes(text));
  async function go() {
    const done = await state.run(async () => {
      await act();
      return true;
    });
    if (done !== true) return;
    onClose();
    onDone?.();
  }
  return (
    <Dialog title={title} onClose={onClose}>
      <form className="stack" onSubmit={(event) => (event.preventDefault(), void go())}>
        <div>{children}</div>
        {plan?.answer === null && plan.problem === "" && <p role="status">Checking…</p>}
        {effects.map((text) => <p key={text}>{text}</p>)}
        <Warnings of={warnings} />
        {(state.problem || plan?.problem) && <p className="problem">{state.problem || plan?.problem}</p>}
        <div className="actions">
          <button type="submit" className={isDanger ? "danger" : "primary"} disabled={state.isBusy || !isReady || plan?.answer === null}>
            {verb}
          </button>
          <button type="button" data-first onClick={onClose}>
            {refusal}
          </button>
        </div>
      </form>
    </Dialog>
  );
}
