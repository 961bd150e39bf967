// An operation's dry run, asked again whenever its request changes.

import { useEffect, useState } from "react";
import type { Method } from "../api/client";
import { toJson } from "../api/json";
import { useLive } from "../state/live";
import { wordsOf } from "./act";

export interface DryRun<T> {
  readonly answer: T | null; // null until that of the current request is there
  readonly problem: string;
}

/** The answer of a change that has a plan. Sent back as `if_plan`, it refuses the change once the plan is out of date. */
export interface Plan {
  readonly effects: readonly string[];
  readonly plan: string;
}

/** With a `body` of null, nothing is asked yet. */
export function useDryRun<T>(method: Method, path: string, body: object | null = {}): DryRun<T> {
  const { client } = useLive();
  const asked = `${path} ${toJson(body)}`;
  const [found, setFound] = useState<DryRun<T> & { readonly asked: string }>();
  useEffect(() => {
    if (body === null) return;
    let isCurrent = true;
    client.preview<T>(method, path, body).then(
      (answer) => isCurrent && setFound({ asked, answer, problem: "" }),
      (error: unknown) => isCurrent && setFound({ asked, answer: null, problem: wordsOf(error) }),
    );
    return () => void (isCurrent = false);
  }, [client, asked]);
  return found?.asked === asked ? found : { answer: null, problem: "" };
}
