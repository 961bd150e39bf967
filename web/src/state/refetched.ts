// What is not on the stream: asked for again when the cluster's index has moved, once a second at most, and one
// request at a time. A component renders again for an answer, not for each move of the index.

import { useEffect, useState } from "react";
import { ApiError } from "../api/client";
import type { Page } from "../api/types";
import { wordsOf } from "../ui/act";
import { useLive } from "./live";
import type { Store } from "./store";

const REST_MS = 1000;
const HIDDEN_REST_MS = 15_000; // enough for the title of a tab in the background

export interface Answered<T> {
  readonly answer: T | null; // null until the first one
  readonly missing: boolean; // there is no such thing (any more)
  readonly problem: string; // why the last request failed
}

interface Options {
  readonly follow?: Store | undefined; // whose index counts; else that which every page follows
  readonly turn?: number; // another one asks at once
  readonly restMs?: number;
}

const NONE = { answer: null, missing: false, problem: "" };

/** The last answer and the path that it is for: it stays while another path is asked, so that nothing flickers. */
export function useLatest<T>(path: string, { follow, turn = 0, restMs = REST_MS }: Options = {}): Answered<T> & { readonly path: string } {
  const { client, store } = useLive();
  const [held, setHeld] = useState<Answered<T> & { readonly path: string }>({ ...NONE, path: "" });
  useEffect(() => {
    let isHere = true;
    const stop = onMoves(follow ?? store, restMs, async () => {
      try {
        const answer = await client.get<T>(path);
        if (isHere) setHeld({ ...NONE, path, answer });
        return true;
      } catch (error) {
        const missing = error instanceof ApiError && error.status === 404;
        if (isHere) setHeld((old) => ({ path, missing, problem: wordsOf(error), answer: missing || old.path !== path ? null : old.answer }));
        return error instanceof ApiError && error.status < 500;
      }
    });
    return () => {
      isHere = false;
      stop();
    };
  }, [client, store, follow, path, turn, restMs]);
  return held;
}

/** Call `ask` now, and again after a rest when the index has moved or it has answered false. Answers how to stop. */
export function onMoves(store: Store, restMs: number, ask: () => Promise<boolean>): () => void {
  let asked = { index: -1, ms: -Infinity };
  let state: "idle" | "asking" | "stopped" = "idle";
  let timer: ReturnType<typeof setTimeout> | undefined;
  function look(): void {
    clearTimeout(timer);
    if (state !== "idle" || store.get().index === asked.index) return;
    const waitMs = asked.ms + (document.hidden ? HIDDEN_REST_MS : restMs) - performance.now();
    if (waitMs > 0) return void (timer = setTimeout(look, waitMs));
    asked = { index: store.get().index, ms: performance.now() };
    state = "asking";
    void ask().then((isAnswered) => {
      if (!isAnswered) asked.index = -1;
      if (state === "asking") state = "idle";
      look();
    });
  }
  const leave = store.subscribe(look);
  document.addEventListener("visibilitychange", look);
  look();
  return () => {
    state = "stopped";
    clearTimeout(timer);
    leave();
    document.removeEventListener("visibilitychange", look);
  };
}

/** The answer to `path`, and none of another path. */
export function useAnswer<T>(path: string, follow?: Store, turn = 0): Answered<T> {
  const held = useLatest<T>(path, { follow, turn });
  return held.path === path ? held : NONE;
}

/** The items of a list; null until the first answer. */
export function useRefetched<T>(path: string): readonly T[] | null {
  return useAnswer<Page<T>>(path).answer?.items ?? null;
}
