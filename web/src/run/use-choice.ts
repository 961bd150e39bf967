// Choosing a job of a run: by hand, by itself at a failure or for an agent, and the keys and the focus that go with its panel.

import { useEffect, useRef } from "react";
import { flushSync } from "react-dom";
import type { JobView } from "../api/types";
import { move, type Address } from "./address";
import { firstFailure } from "./attempts";

export interface Choice {
  readonly choose: (job: string) => void; // "": none. The focus stays where it is
  readonly open: (job: string) => void; // the focus goes to the panel
  readonly close: () => void; // and back
}

/** `failedJobs`: the jobs of the run once it has failed, else null. `cause`: the job to blame, if the run names one.
 * `agent`: the job whose conversation the page opens with. */
export function useChoice(address: Address, failedJobs: ReadonlyMap<string, JobView> | null, cause = "", agent = ""): Choice {
  const opener = useRef<Element | null>(null);
  const isUntouched = useRef(true);
  if (address.job !== "" || address.group !== "" || address.view !== "graph") isUntouched.current = false;
  useEffect(() => {
    if (failedJobs !== null && isUntouched.current) move({ job: failedJobs.has(cause) ? cause : firstFailure(failedJobs) });
  }, [failedJobs]);
  useEffect(() => {
    if (agent !== "" && isUntouched.current) move({ job: agent, tab: "steps", wide: true });
  }, [agent]);

  function choose(job: string) {
    if (job !== address.job) move({ job, tab: "log", attempt: 0, rank: null, line: null, wide: false });
  }
  function open(job: string) {
    opener.current = document.activeElement;
    flushSync(() => choose(job));
    document.querySelector<HTMLElement>(".job-panel")?.focus();
  }
  function close() {
    flushSync(() => choose(""));
    if (opener.current instanceof HTMLElement) opener.current.focus();
  }
  useEffect(() => {
    function onKey(event: KeyboardEvent) {
      const isTaken = event.target instanceof Element && event.target.closest("input, textarea, select, dialog, [role=dialog]") !== null;
      if (isTaken || address.job === "" || event.ctrlKey || event.metaKey || event.altKey) return;
      if (event.key === "Escape") close();
      if (event.key === "f") move({ wide: !address.wide });
    }
    document.addEventListener("keydown", onKey);
    return () => document.removeEventListener("keydown", onKey);
  });
  return { choose, open, close };
}
