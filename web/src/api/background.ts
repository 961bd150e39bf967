// A browser has six connections to a master for all its tabs together, and a stream holds one. Tabs in the background
// let go of theirs and look in now and then: else the fourth run that one opens would never load.

const LINGER_MS = 1000; // enough to catch up
const REST_MS = 20_000;
const HIDDEN = "the tab is hidden";

/** Abort an open stream when the tab has been hidden for a moment, unless it is aborted before. */
export function abortWhenHidden(abort: AbortController): void {
  const look = () => void (document.hidden && setTimeout(() => document.hidden && abort.abort(HIDDEN), LINGER_MS));
  document.addEventListener("visibilitychange", look, { signal: abort.signal });
  look();
}

/** Whether that has ended the stream; if so, the answer comes when the tab is shown or it is time to look in. */
export async function hasRested(abort: AbortController | null): Promise<boolean> {
  if (abort?.signal.reason !== HIDDEN) return false;
  const over = new AbortController();
  await new Promise((wake) => {
    setTimeout(wake, document.hidden ? REST_MS : 0);
    document.addEventListener("visibilitychange", wake, { signal: over.signal });
  });
  over.abort();
  return true;
}
