// What differs between two texts, line by line, with a few lines around each change.

import { structuredPatch } from "diff";
import { useMemo } from "react";

const EDITS_MAX = 2000; // lines; comparing costs their square

export function Diff({ before, after }: { readonly before: string; readonly after: string }) {
  const patch = useMemo(() => structuredPatch("", "", before, after, "", "", { context: 3, maxEditLength: EDITS_MAX }), [before, after]);
  if (patch === undefined) return <p className="empty">More than {EDITS_MAX} lines differ.</p>;
  return patch.hunks.map((hunk) => (
    <pre key={hunk.newStart} className="diff">
      <small>line {hunk.newStart}</small>
      {hunk.lines.map((line, at) => {
        const Line = line.startsWith("+") ? "ins" : line.startsWith("-") ? "del" : "span";
        return <Line key={at}>{line}</Line>;
      })}
    </pre>
  ));
}
