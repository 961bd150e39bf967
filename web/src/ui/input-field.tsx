// One field of a form that a gate or a pipeline declares. Without a value it shows the default, which then holds.

import type { Answer, FormField } from "../api/gates";

export function InputField({
  name,
  field,
  value,
  onChange,
}: {
  readonly name: string;
  readonly field: FormField;
  readonly value: Answer;
  readonly onChange: (value: Answer) => void;
}) {
  const choices = field.choices ?? [];
  const help = field.help ?? "";
  const caption = (
    <span>
      <span className={field.required ? "is-required" : undefined}>{name}</span>
      {help !== "" && <small> {help}</small>}
    </span>
  );
  if (choices.length > 0) {
    const chosen = choices.findIndex((choice) => choice === (value ?? field.default));
    return (
      <label>
        {caption}
        <select
          required={field.required ?? false}
          value={chosen < 0 ? "" : chosen}
          onChange={(event) => onChange(choices[event.target.selectedIndex - 1] ?? null)}
        >
          <option value="">–</option>
          {choices.map((choice, at) => (
            <option key={at} value={at}>
              {String(choice)}
            </option>
          ))}
        </select>
      </label>
    );
  }
  if (field.type === "bool") {
    return (
      <label className="check">
        <input type="checkbox" checked={(value ?? field.default) === true} onChange={(event) => onChange(event.target.checked)} /> {caption}
      </label>
    );
  }
  const isNumber = field.type === "int" || field.type === "float";
  return (
    <label>
      {caption}
      <input
        type={isNumber ? "number" : "text"}
        step={field.type === "int" ? 1 : "any"}
        required={field.required ?? false}
        placeholder={String(field.default ?? "")}
        value={value === null ? "" : String(value)}
        onChange={(event) => {
          const text = event.target.value;
          onChange(text === "" ? null : text); // the master reads numbers, and keeps them as they are typed
        }}
      />
    </label>
  );
}

export function defaults(form: Readonly<Record<string, FormField>>): Record<string, Answer> {
  const filled: Record<string, Answer> = {};
  for (const [name, field] of Object.entries(form)) {
    if (field.default !== undefined && field.default !== null) filled[name] = field.default;
    else if (field.type === "bool") filled[name] = false;
  }
  return filled;
}
