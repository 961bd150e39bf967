// A three-way merge of texts, line by line.

import { diffArrays } from "diff";

const EDITS_MAX = 2000; // lines; comparing costs their square

interface Hunk {
  readonly from: number; // lines of the base
  to: number;
  text: string;
}

const linesOf = (text: string): string[] => text.match(/[^\n]*\n|[^\n]+/g) ?? [];

function hunks(base: string[], changed: string): Hunk[] | null {
  const parts = diffArrays(base, linesOf(changed), { maxEditLength: EDITS_MAX });
  if (parts === undefined) return null;
  const found: Hunk[] = [];
  let at = 0;
  for (const part of parts) {
    const to = part.added ? at : at + part.value.length;
    if (part.added || part.removed) {
      const [last, text] = [found.at(-1), part.added ? part.value.join("") : ""];
      if (last?.to === at) Object.assign(last, { to, text: last.text + text });
      else found.push({ from: at, to, text });
    }
    at = to;
  }
  return found;
}

/** Both sets of changes to `base`, or null if they conflict. With `preferMine`, their conflicting changes are dropped. */
export function mergedText(base: string, mine: string, theirs: string, { preferMine = false } = {}): string | null {
  const lines = linesOf(base);
  const [own, others] = [hunks(lines, mine), hunks(lines, theirs)];
  if (own === null || others === null) return null;
  const all = [...own];
  for (const other of others) {
    const clash = own.find((one) => (one.from < other.to && other.from < one.to) || (one.from === other.from && one.to === other.to));
    if (clash === undefined) all.push(other);
    else if (!preferMine && JSON.stringify(clash) !== JSON.stringify(other)) return null;
  }
  for (const { from, to, text } of all.sort((a, b) => b.from - a.from || b.to - a.to)) lines.splice(from, to - from, text);
  return lines.filter(Boolean).map((line, at, kept) => (line.endsWith("\n") || at === kept.length - 1 ? line : `${line}\n`)).join("");
}
