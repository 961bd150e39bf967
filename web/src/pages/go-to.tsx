// Ctrl+K: go to a page, pipeline, run, job, schedule, worker or saved filter by typing a part of its name.

import { Command } from "cmdk";
import { useState, type ReactNode } from "react";
import { useLocation, useRoute } from "wouter";
import type { RunsFound } from "../api/activity";
import type { JobView, Page, Scheduled } from "../api/types";
import { pipelinePath, runPath, schedulePath, workerPath } from "../paths";
import { usePipelines } from "../pipelines/known";
import { terms } from "../runs/filter";
import { savedFilters } from "../runs/saved";
import { useLive } from "../state/live";
import { useDebounced } from "../state/params";
import { useAnswer, useRefetched } from "../state/refetched";
import { useWorld } from "../state/store";
import { Dialog } from "../ui/dialog";
import { StateSign } from "../ui/parts";
import { RelativeTime } from "../ui/relative-time";

const SHOWN = 5; // of each kind

interface Target {
  readonly path: string;
  readonly label: string;
  readonly state?: string | undefined;
  readonly note?: ReactNode;
}

/** Those that hold every word, the shortest first: it is the nearest to what was typed. */
function fitting(targets: readonly Target[] | undefined, text: string): Target[] {
  const words = text.toLowerCase().split(/\s+/);
  const found = (targets ?? []).filter(({ label }) => words.every((word) => label.toLowerCase().includes(word)));
  return (text === "" ? found : found.sort((a, b) => a.label.length - b.label.length)).slice(0, SHOWN);
}

function useTargets(places: readonly Target[], text: string): Record<string, readonly Target[]> {
  const workers = useWorld(useLive().store, (world) => world.workers);
  const schedules = useRefetched<Scheduled>("/api/v1/schedules");
  const pipelines = usePipelines();
  const [, open] = useRoute("/runs/:run");
  const asked = useDebounced(text);
  const runs = useAnswer<RunsFound>(`/api/v1/search/runs?limit=${SHOWN}&${new URLSearchParams(terms(asked))}`).answer?.items;
  const jobs = useAnswer<Page<JobView>>(`/api/v1/search/jobs?${new URLSearchParams({ word: asked, run: open?.run ?? "" })}`).answer?.items;
  return {
    Pages: fitting(places, text),
    Pipelines: fitting(pipelines?.map(({ name, runs }) => ({ path: pipelinePath(name), label: name, state: runs.at(-1)?.state })), text),
    "Saved filters": fitting(savedFilters().map(({ name, filter }) => ({ path: `/runs?${filter}`, label: name })), text),
    Schedules: fitting(schedules?.map(({ schedule, words }) => ({ path: schedulePath(schedule.name), label: schedule.name, note: words })), text),
    Workers: fitting([...workers.values()].map(({ name, id, state }) => ({ path: workerPath(name || id), label: name || id, note: state })), text),
    Jobs: fitting(jobs?.map((job) => ({ path: runPath(job.run, job.id), label: job.id, state: job.state, note: job.run === open?.run ? "in this run" : pipelines?.find((each) => each.runs.some(({ id }) => id === job.run))?.name })), text),
    Runs: asked !== text ? [] : (runs ?? []).map((run) => ({ path: runPath(run.id), label: `${run.name} ${run.id.slice(-6)}`, state: run.state, note: <RelativeTime ms={run.created_ms} /> })),
  };
}

export function GoTo({ places, onClose }: { readonly places: readonly Target[]; readonly onClose: () => void }) {
  const [, go] = useLocation();
  const [text, setText] = useState("");
  const [chosen, setChosen] = useState("");
  const groups = Object.entries(useTargets(places, text.trim())).filter(([, targets]) => targets.length > 0);
  const paths = groups.flatMap(([, targets]) => targets.map((each) => each.path));
  return (
    <Dialog title="Go to" onClose={onClose}>
      <Command className="go-to" label="Go to" shouldFilter={false} vimBindings={false} loop value={paths.includes(chosen) ? chosen : (paths[0] ?? "")} onValueChange={setChosen}>
        <Command.Input value={text} onValueChange={setText} placeholder="pipeline, run, label=value, job, worker or page" />
        {groups.length === 0 && <p className="empty">No results.</p>}
        <Command.List>
          {groups.map(([kind, targets]) => (
            <Command.Group key={kind} heading={kind}>
              {targets.map(({ path, label, state, note }) => (
                <Command.Item key={path} value={path} onSelect={() => (onClose(), go(path))}>
                  <span>
                    {state !== undefined && <StateSign state={state} />} {label}
                  </span>
                  <small>{note}</small>
                </Command.Item>
              ))}
            </Command.Group>
          ))}
        </Command.List>
      </Command>
    </Dialog>
  );
}
