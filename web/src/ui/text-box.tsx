// A text field that starts as one line but keeps line breaks, which an <input> would drop.

import type { KeyboardEvent, TextareaHTMLAttributes } from "react";
import { normalized, withLineEnds } from "./line-ends";

const ROWS_MAX = 8;

interface Props extends TextareaHTMLAttributes<HTMLTextAreaElement> {
  readonly value: string;
  readonly onText: (text: string) => void;
  readonly onEnter?: () => void; // while it has one line; by default the form is submitted
}

export function TextBox({ value, onText, onEnter, ...rest }: Props) {
  const text = normalized(value);
  const lines = text.split("\n").length;
  function pressed(event: KeyboardEvent<HTMLTextAreaElement>) {
    if (event.key !== "Enter" || event.shiftKey || event.nativeEvent.isComposing || lines > 1) return;
    event.preventDefault();
    if (onEnter) onEnter();
    else event.currentTarget.form?.querySelector<HTMLElement>("[type=submit]")?.click();
  }
  return (
    <textarea
      rows={Math.min(lines, ROWS_MAX)}
      title="Shift+Enter adds a line"
      spellCheck={false}
      {...rest}
      className={`text-box ${rest.className ?? ""}`}
      value={text}
      onKeyDown={pressed}
      onChange={(event) => onText(withLineEnds(value, event.target.value))}
    />
  );
}
