// The parameters of a draft as a form, before it is run.

import { useState } from "react";
import { useAct } from "../ui/act";
import { Dialog } from "../ui/dialog";
import { carriedOver, InputFields, toSend, type Inputs, type Values } from "../ui/input-field";

interface Props {
  readonly name: string;
  readonly inputs: Inputs;
  readonly last: Values; // of the run that is being edited
  readonly onRun: (parameters: Values) => Promise<void>;
  readonly onClose: () => void;
}

export function RunDialog({ name, inputs, last, onRun, onClose }: Props) {
  const act = useAct();
  const [values, setValues] = useState<Values>(() => carriedOver(inputs, last));
  const given = toSend(inputs, values);
  return (
    <Dialog title={`Run ${name}`} onClose={onClose}>
      <form className="stack" onSubmit={(event) => (event.preventDefault(), void act.run(() => onRun(given)))}>
        <InputFields form={inputs} values={values} onChange={setValues} />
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
