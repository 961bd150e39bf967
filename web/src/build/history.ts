// Undo and redo: whole snapshots, bounded, and steps of the same kind (typing, dragging) taken together.

import type { Source } from "../api/types";
import type { Spot } from "../graph/layout";

/** The run or saved version that an edit started from. */
export type Origin = Pick<Source, "base" | "digest" | "yaml">;

export interface Snapshot {
  readonly text: string;
  readonly spots: Readonly<Record<string, Spot>>; // where people put jobs; others are laid out
  readonly files: Readonly<Record<string, string>>;
  readonly binary: Readonly<Record<string, string>>; // base64
  // With an origin, `files` and `binary` hold only what was added or changed.
  readonly origin?: Origin | undefined;
  readonly removed?: readonly string[];
}

export interface History {
  readonly past: readonly Snapshot[];
  readonly now: Snapshot;
  readonly future: readonly Snapshot[];
  readonly tag: string; // of the last change
  readonly loads: number; // how often all of it was replaced by something else: nothing before can be undone
}

export type Step =
  | { readonly kind: "change"; readonly next: Partial<Snapshot>; readonly tag?: string }
  | { readonly kind: "undo" | "redo" }
  | { readonly kind: "load"; readonly next: Snapshot };

const STEPS_MAX = 200;

export function begin(now: Snapshot): History {
  return { past: [], now, future: [], tag: "", loads: 0 };
}

/** A change with the same non-empty tag as the one before joins it. */
export function stepped(history: History, step: Step): History {
  const { past, now, future, loads } = history;
  switch (step.kind) {
    case "load":
      return { ...begin(step.next), loads: loads + 1 };
    case "change": {
      const next = { ...now, ...step.next };
      const tag = step.tag ?? "";
      if (tag !== "" && tag === history.tag) return { past, now: next, future: [], tag, loads };
      return { past: [...past, now].slice(-STEPS_MAX), now: next, future: [], tag, loads };
    }
    case "undo": {
      const last = past.at(-1);
      if (last === undefined) return history;
      return { past: past.slice(0, -1), now: last, future: [now, ...future], tag: "", loads };
    }
    case "redo": {
      const [first, ...rest] = future;
      if (first === undefined) return history;
      return { past: [...past, now], now: first, future: rest, tag: "", loads };
    }
  }
}
