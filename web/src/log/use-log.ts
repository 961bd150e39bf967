// Reading one attempt's log into a buffer while a component shows it, and the times of its lines behind it.

import { useEffect, useRef, useState } from "react";
import type { Client } from "../api/client";
import { followLog, logPath, type LogSource } from "../api/log";
import type { LogTimes } from "../api/types";
import { useLive } from "../state/live";
import { wordsOf } from "../ui/act";
import type { LogBuffer } from "./buffer";

const DRAW_MS = 60; // output faster than this is drawn together
const STEP_BYTES = 32_768; // fewer lines than a nearly full buffer has room for
const TIMES_MS = 400;
const TIMES_MS_MAX = 30_000; // between two questions to a worker that tells no times

export interface Reading {
  readonly isComplete: boolean;
  readonly problem: string;
  readonly readOn: (() => void) | null; // while reading rests
}

const BEGUN: Reading = { isComplete: false, problem: "", readOn: null };

/** Renders again as `log` grows. Reading rests before the line that `kept` names would be pushed out. */
export function useLog(log: LogBuffer, source: LogSource, kept: () => number): Reading {
  const { client } = useLive();
  const [reading, setReading] = useState(BEGUN);
  const keptNow = useRef(kept);
  keptNow.current = kept;
  useEffect(() => {
    const abort = new AbortController();
    const tell = (news: Partial<Reading>) => abort.signal.aborted || setReading((old) => ({ ...old, ...news }));
    let timer: ReturnType<typeof setTimeout> | null = null;
    const draw = () => void (timer ??= setTimeout(() => ((timer = null), tell({})), DRAW_MS));
    async function take(bytes: Uint8Array) {
      for (let at = 0; at < bytes.length; at += STEP_BYTES) {
        log.push(bytes.subarray(at, at + STEP_BYTES));
        draw();
        if (!log.isAboutToDrop(keptNow.current())) continue;
        await new Promise<void>((readOn) => tell({ readOn }));
        tell({ readOn: null });
      }
    }
    tell(BEGUN);
    followLog(client, source, take, abort.signal).then(
      () => tell({ isComplete: true }),
      (error: unknown) => tell({ problem: wordsOf(error) }),
    );
    void followTimes(client, source, log, draw, abort.signal);
    return () => abort.abort();
  }, [client, log]);
  return reading;
}

async function followTimes(client: Client, source: LogSource, log: LogBuffer, onMore: () => void, signal: AbortSignal): Promise<void> {
  let pauseMs = DRAW_MS;
  while (!signal.aborted) {
    const offset = log.untimedFrom;
    if (offset !== undefined) {
      const times = await client.get<LogTimes>(`${logPath(source, "/times")}&offset=${offset}`).catch(() => null); // the text can do without
      if (times !== null) log.addTimes(times);
      pauseMs = times?.sizes.length ? TIMES_MS : Math.min(2 * pauseMs, TIMES_MS_MAX);
      onMore();
    }
    await new Promise((done) => setTimeout(done, pauseMs));
  }
}
