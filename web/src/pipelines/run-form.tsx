// Run…: a field for each parameter of a saved pipeline, filled with the values of its last run.

import { useState, type FormEvent } from "react";
import { useLocation } from "wouter";
import type { Answer, FormField } from "../api/gates";
import type { PipelineView } from "../api/types";
import { name as whoIsHere } from "../api/who";
import { pipelinePath, runPath } from "../paths";
import { useLive } from "../state/live";
import { useAnswer } from "../state/refetched";
import { useAct } from "../ui/act";
import { Dialog } from "../ui/dialog";
import { InputField, defaults } from "../ui/input-field";
import { Empty } from "../ui/parts";

type Values = Readonly<Record<string, Answer>>;

/** The defaults, and over them those of `given` that the form still asks for and offers. */
export function filled(form: Readonly<Record<string, FormField>>, given: Values): Values {
  const fitting = Object.entries(given).filter(([name, value]) => {
    const choices = form[name]?.choices ?? [];
    return Object.hasOwn(form, name) && (value === null || choices.length === 0 || choices.includes(value));
  });
  return { ...defaults(form), ...Object.fromEntries(fitting) };
}

export function RunForm({ latest, last, onClose }: { readonly latest: PipelineView; readonly last: Values; readonly onClose: () => void }) {
  const { client } = useLive();
  const [, go] = useLocation();
  const act = useAct();
  const path = `/api/v1${pipelinePath(latest.name)}`;
  const [version, setVersion] = useState(latest.version);
  const [given, setGiven] = useState(last);
  const { inputs } = useAnswer<PipelineView>(`${path}?version=${version}`).answer ?? latest;
  const values = filled(inputs, given);

  async function start(event: FormEvent) {
    event.preventDefault();
    const parameters = Object.fromEntries(Object.entries(values).filter(([, value]) => value !== null));
    const made = await act.run(() => client.change<{ run: string }>("POST", `${path}/runs`, { version, parameters, owner: whoIsHere() }));
    if (made !== undefined) go(runPath(made.run));
  }

  return (
    <Dialog title={`Run ${latest.name}`} onClose={onClose}>
      <form className="stack" onSubmit={(event) => void start(event)}>
        {Object.keys(inputs).length === 0 ? <Empty>It has no parameters.</Empty> : Object.keys(last).length > 0 && <Empty>The form begins with the values of the last run.</Empty>}
        {Object.entries(inputs).map(([name, field]) => (
          <InputField key={name} name={name} field={field} value={values[name] ?? null} onChange={(value) => setGiven({ ...given, [name]: value })} />
        ))}
        <label>
          version
          <select value={version} onChange={(event) => setVersion(Number(event.target.value))}>
            {[...latest.versions].reverse().map((each) => (
              <option key={each} value={each}>
                {each === latest.version ? `${each}, the latest` : each}
              </option>
            ))}
          </select>
        </label>
        {act.problem !== "" && <p className="problem">{act.problem}</p>}
        <div className="actions">
          <button type="submit" className="primary" disabled={act.isBusy}>
            Run
          </button>
          {Object.keys(inputs).length > 0 && (
            <button type="button" onClick={() => setGiven({})}>
              Use defaults
            </button>
          )}
        </div>
      </form>
    </Dialog>
  );
}
