// The clock, for what says "in 5 s": it ticks only while somebody wants it to.

import { useEffect, useState, useSyncExternalStore } from "react";

/** Now, again after every `periodMs`; 0 stops it. */
export function useNow(periodMs: number): number {
  const [nowMs, setNowMs] = useState(() => Date.now());
  useEffect(() => {
    if (periodMs === 0) return;
    const timer = setInterval(() => setNowMs(Date.now()), periodMs);
    return () => clearInterval(timer);
  }, [periodMs]);
  return nowMs;
}

const listeners = new Set<() => void>();
let ticker: ReturnType<typeof setInterval> | undefined;

function onTick(listener: () => void): () => void {
  if (listeners.size === 0) ticker = setInterval(() => listeners.forEach((each) => each()), 1000);
  listeners.add(listener);
  return () => {
    listeners.delete(listener);
    if (listeners.size === 0) clearInterval(ticker);
  };
}

/** Words that depend on the time. All share one timer, and a component renders again only when its words change. */
export function useTimeText(say: (nowMs: number) => string): string {
  return useSyncExternalStore(onTick, () => say(Math.floor(Date.now() / 1000) * 1000));
}
