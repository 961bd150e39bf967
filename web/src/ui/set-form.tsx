// A row of fields by which something with a name is set: a channel, a secret. Whoever may not sees none of it.

import { useState } from "react";
import { Allowed } from "./allowed";

export interface Field {
  readonly name: string;
  readonly label: string;
  readonly hint: string; // what stands there before something is typed
  readonly isNeeded?: boolean;
  readonly isSecret?: boolean;
}

type Typed = Readonly<Record<string, string>>;

export function SetForm({
  fieldsOf,
  verbOf,
  isBusy,
  save,
  right = "operate",
}: {
  /** The fields beside the name, which may look at it: what there is already need not be typed again. */
  readonly fieldsOf: (name: string) => readonly [Field, ...Field[]];
  readonly verbOf?: (name: string) => string;
  readonly isBusy: boolean;
  /** Whether it was taken: then the fields are empty again. Those that were left out are not in `typed`. */
  readonly save: (name: string, typed: Typed) => Promise<boolean>;
  readonly right?: "operate" | "operate cluster";
}) {
  const [typed, setTyped] = useState<Typed>({});
  const [first, ...others] = fieldsOf((typed["name"] ?? "").trim());
  async function submit() {
    const { name = "", ...rest } = Object.fromEntries(Object.entries(typed).filter(([, value]) => value !== ""));
    if (await save(name.trim(), rest)) setTyped({});
  }
  return (
    <form className="filters" autoComplete="off" onSubmit={(event) => (event.preventDefault(), void submit())}>
      <Allowed to={right}>
        {[first, ...others].map((field) => (
          <input
            key={field.name}
            required={field.isNeeded ?? false}
            type={field.isSecret ? "password" : "text"}
            autoComplete={field.isSecret ? "new-password" : "off"}
            placeholder={field.hint}
            aria-label={field.label}
            value={typed[field.name] ?? ""}
            onChange={(event) => setTyped({ ...typed, [field.name]: event.target.value })}
            spellCheck={false}
          />
        ))}
        <button type="submit" className="primary" disabled={isBusy}>
          {verbOf?.((typed["name"] ?? "").trim()) ?? "Set"}
        </button>
      </Allowed>
    </form>
  );
}
