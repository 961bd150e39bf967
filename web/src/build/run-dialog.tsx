// The parameters of a draft as a form, before it is run.

import { useState } from "react";
import type { Answer, FormField } from "../api/gates";
import { useAct } from "../ui/act";
import { Dialog } from "../ui/dialog";
import { defaults, InputField } from "../ui/input-field";

export type Inputs = Readonly<Record<string, FormField>>;
export type Values = Readonly<Record<string, Answer>>;

interface Props {
  readonly name: string;
  readonly inputs: Inputs;
  readonly onRun: (parameters: Values) => Promise<void>;
  readonly onClose: () => void;
}

export function RunDialog({ name, inputs, onRun, onClose }: Props) {
  const act = useAct();
  const [values, setValues] = useState<Values>(() => defaults(inputs));
  const given = Object.fromEntries(Object.entries(values).filter(([, value]) => value !== null));
  return (
    <Dialog title={`Run ${name}`} onClose={onClose}>
      <form className="stack" onSubmit={(event) => (event.preventDefault(), void act.run(() => onRun(given)))}>
        {Object.entries(inputs).map(([key, field]) => (
          <InputField key={key} name={key} field={field} value={values[key] ?? null} onChange={(value) => setValues({ ...values, [key]: value })} />
        ))}
        {act.problem !== "" && <p className="problem">{act.problem}</p>}
        <div className="actions">
          <button type="submit" className="primary" disabled={act.isBusy}>
            Run
          </button>
        </div>
      </form>
    </Dialog>
  );
}
