// The error of a trigger or channel: prominent while it lasts, muted afterwards.

import { RelativeTime } from "./relative-time";

interface Failing {
  readonly problem: string;
  readonly last_error?: string;
  readonly last_error_ms?: number;
}

export function LastError({ of: { problem, last_error = "", last_error_ms = 0 } }: { readonly of: Failing }) {
  if (problem !== "") return <span className="last-error is-current">{problem}</span>;
  if (last_error === "") return <>–</>;
  return (
    <span className="last-error">
      <RelativeTime ms={last_error_ms} />: {last_error}
    </span>
  );
}
