// Autosave of one constructor page: which draft it is, how it stands, and what to do when two tabs disagree.

import { useEffect, useMemo, useRef, useState } from "react";
import type { Client } from "../api/client";
import { wordsOf } from "../ui/act";
import { Draft, unsaved, warnOfUnsaved } from "./draft";
import type { Snapshot } from "./history";

const SAVE_MS = 700;

export type DraftState = "new" | "loading" | "unsaved" | "saving" | "saved" | "conflict" | "too large" | "failed";

export interface Drafting {
  readonly state: DraftState;
  readonly problem: string;
  readonly takeTheirs: () => Promise<void>;
  readonly keepMine: () => Promise<void>;
}

interface Options {
  readonly client: Client;
  readonly name: string;
  readonly now: Snapshot;
  readonly isTouched: boolean; // nothing is kept of a page where nothing was done
  readonly mayKeep: boolean; // whether this user may write drafts
  readonly onLoad: (snapshot: Snapshot) => void;
}

export function useDraft({ client, name, now, isTouched: isEdited, mayKeep, onLoad }: Options): Drafting {
  const isTouched = isEdited && mayKeep;
  const draft = useMemo(() => unsaved.get(name)?.draft ?? new Draft(client, name), [client, name]);
  const [state, setState] = useState<DraftState>("loading");
  const [problem, setProblem] = useState("");
  const newest = useRef(now);
  newest.current = now;
  const saved = useRef<Snapshot | null>(null);
  const isSaving = useRef(false);

  function failed(error: unknown) {
    setProblem(wordsOf(error));
    setState("failed");
  }
  useEffect(() => {
    const kept = unsaved.get(name);
    if (kept !== undefined) {
      onLoad(kept.snapshot);
      return setState("failed");
    }
    let isHere = true;
    setState("loading");
    draft
      .load()
      .then((found) => {
        if (!isHere) return;
        if (found !== null) {
          saved.current = found;
          onLoad(found);
        }
        setState(found === null ? "new" : "saved");
      })
      .catch((error: unknown) => isHere && failed(error));
    return () => {
      isHere = false;
    };
  }, [draft]);

  function keepInTab() {
    const { text, origin, files, binary, removed = [] } = newest.current;
    const isInCluster = text === origin?.yaml && Object.keys({ ...files, ...binary }).length + removed.length === 0;
    if (isInCluster) unsaved.delete(name);
    else unsaved.set(name, { draft, snapshot: newest.current });
    window.addEventListener("beforeunload", warnOfUnsaved);
  }
  useEffect(() => {
    if (isEdited && state !== "loading" && (!mayKeep || unsaved.has(name))) keepInTab();
  }, [now]);

  async function save() {
    if (isSaving.current) return;
    isSaving.current = true;
    try {
      while (saved.current !== newest.current) {
        const snapshot = newest.current;
        setState("saving");
        const done = await draft.save(snapshot);
        if (done.kind !== "saved") {
          keepInTab();
          return setState(done.kind);
        }
        saved.current = snapshot;
      }
      unsaved.delete(name);
      setProblem("");
      setState("saved");
    } catch (error) {
      keepInTab();
      failed(error);
    } finally {
      isSaving.current = false;
    }
  }
  useEffect(() => {
    if (!isTouched || state === "loading" || state === "conflict") return;
    if (saved.current === now) return void save(); // undone before it was saved: only the state is left to mend
    setState("unsaved");
    const timer = setTimeout(() => void save(), SAVE_MS);
    return () => clearTimeout(timer);
  }, [now, isTouched, state === "loading", state === "conflict"]);

  // Who leaves the page, or looks at another one, has done the last change a moment ago.
  const isAhead = useRef(false);
  isAhead.current = isTouched && state !== "loading" && saved.current !== now;
  const hasMore = useRef(false);
  hasMore.current = isAhead.current && state !== "conflict";
  useEffect(() => {
    const keep = () => void (hasMore.current && save());
    const hidden = () => document.visibilityState === "hidden" && keep();
    document.addEventListener("visibilitychange", hidden);
    return () => {
      document.removeEventListener("visibilitychange", hidden);
      if (isAhead.current) keepInTab(); // the page may be opened again before the save is done
      keep();
    };
  }, [draft]);

  return {
    state,
    problem,
    async takeTheirs() {
      const found = await draft.load();
      if (found === null) return;
      unsaved.delete(name);
      saved.current = found;
      onLoad(found);
      setState("saved");
    },
    async keepMine() {
      await draft.overwrite();
      await save();
    },
  };
}
