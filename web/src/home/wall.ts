// The home page on a screen that nobody sits at.

import { useEffect } from "react";
import { useParams } from "../state/params";

export function useIsWall(): boolean {
  return useParams().get("wall") === "1";
}

/** Keeps the screen on. Browsers allow it over HTTPS and on localhost, and let go whenever the tab is hidden. */
export function useWakeLock(isWanted: boolean): void {
  useEffect(() => {
    if (!isWanted || !("wakeLock" in navigator)) return;
    let lock: Promise<WakeLockSentinel | null> | undefined;
    const take = () => {
      if (!document.hidden) lock = navigator.wakeLock.request("screen").catch(() => null);
    };
    take();
    document.addEventListener("visibilitychange", take);
    return () => {
      document.removeEventListener("visibilitychange", take);
      void lock?.then((held) => held?.release());
    };
  }, [isWanted]);
}
