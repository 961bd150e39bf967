// Searching the logs of all jobs of a run. The master finds the lines; a hit opens in its job's log.

import { useEffect, useMemo, useRef, useState } from "react";
import type { JobHits, Page } from "../api/types";
import { useLive } from "../state/live";
import { wordsOf } from "../ui/act";
import { Empty } from "../ui/parts";
import { SearchBox } from "./search-box";
import { patternOf, spansOf } from "./text";

const TYPING_MS = 250;
const HITS_MAX = 1000; // no further jobs are searched after so many

interface Props {
  readonly run: string;
  readonly text: string;
  readonly job: string; // of the hit that is open
  readonly line: number;
  readonly onText: (text: string) => void;
  readonly onOpen: (job: string, line: number) => void;
}

export function RunSearch({ run, text, job, line, onText, onOpen }: Props) {
  const { jobs, isBusy, problem } = useHits(run, text);
  const wanted = useMemo(() => patternOf(text), [text]);
  const all = jobs.flatMap((each) => each.hits.map((hit) => [each.job, hit.line] as const));
  const at = all.findIndex((hit) => hit[0] === job && hit[1] === line);
  const box = useRef<HTMLDivElement>(null);
  useEffect(() => {
    // Who walks through the tabs by the arrow keys keeps the focus there.
    if (!document.activeElement?.matches(":focus-visible")) box.current?.querySelector("input")?.focus({ preventScroll: true });
  }, []);
  useEffect(() => void box.current?.querySelector("[aria-current=true]")?.scrollIntoView({ block: "nearest" }), [at]);
  function step(way: 1 | -1) {
    const hit = all.at(Math.max(-1, at + way) % all.length);
    if (hit !== undefined) onOpen(...hit);
  }
  return (
    <div className="run-search" ref={box}>
      <SearchBox label="Search all logs of this run" text={text} at={at} count={all.length} isBusy={isBusy} onText={onText} onStep={step} />
      {problem !== "" && <p className="problem">{problem}</p>}
      <div className="hits">
        {text === "" && <Empty>Search the latest log of every job. Press Enter for the next match.</Empty>}
        {jobs.map((each) => (
          <section key={each.job}>
            <h2>
              {each.job} <small>{each.count > each.hits.length ? `the first ${each.hits.length} of ${each.count}` : each.count}</small>
            </h2>
            {each.problem && <Empty>{each.problem}</Empty>}
            {each.hits.map((hit) => (
              <button key={hit.line} type="button" aria-current={each.job === job && hit.line === line} onClick={() => onOpen(each.job, hit.line)}>
                <small>{hit.line}</small>
                <span>{spansOf(hit.text, wanted).map((span, key) => (span.isHit ? <mark key={key}>{span.text}</mark> : span.text))}</span>
              </button>
            ))}
          </section>
        ))}
      </div>
    </div>
  );
}

interface Found {
  readonly jobs: readonly JobHits[];
  readonly isBusy: boolean;
  readonly problem: string;
}

function useHits(run: string, text: string): Found {
  const { client } = useLive();
  const [found, setFound] = useState<Found>({ jobs: [], isBusy: false, problem: "" });
  useEffect(() => {
    let isWanted = true;
    let jobs: readonly JobHits[] = [];
    const tell = (isBusy: boolean, problem = "") => void (isWanted && setFound({ jobs, isBusy, problem }));
    async function search(after: string): Promise<void> {
      const page = await client.get<Page<JobHits>>(`/api/v1/runs/${encodeURIComponent(run)}/log/search?${new URLSearchParams({ text, after })}`);
      jobs = [...jobs, ...page.items];
      if (page.next == null || !isWanted) return tell(false);
      if (jobs.reduce((rows, each) => rows + each.hits.length + 1, 0) > HITS_MAX) return tell(false, "Too many matches: the remaining jobs were not searched.");
      tell(true);
      return search(page.next);
    }
    tell(text !== "");
    const timer = setTimeout(() => text !== "" && search("-1").catch((error: unknown) => tell(false, wordsOf(error))), TYPING_MS);
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, [client, run, text]);
  return found;
}
