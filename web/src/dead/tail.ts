// The last lines that an ended job has written.

import { useEffect, useState } from "react";
import { plain } from "../log/text";
import { useLive } from "../state/live";
import { wordsOf } from "../ui/act";
import { Lines } from "../ui/lines";

const TAIL_BYTES = 4096;
const LINES_KEPT = 15;

interface Tail {
  readonly lines: readonly string[] | null; // null until they are here
  readonly problem: string;
}

/** Read again when the job has another `endedMs`. */
export function useTail(run: string, job: string, endedMs: number): Tail {
  const { client } = useLive();
  const [tail, setTail] = useState<Tail>({ lines: null, problem: "" });
  useEffect(() => {
    let isHere = true;
    client.text(`/api/v1/runs/${encodeURIComponent(run)}/jobs/${encodeURIComponent(job)}/log?tail_bytes=${TAIL_BYTES}`).then(
      (text) => isHere && setTail({ lines: lastLines(text, LINES_KEPT), problem: "" }),
      (error: unknown) => isHere && setTail({ lines: null, problem: wordsOf(error) }),
    );
    return () => {
      isHere = false;
    };
  }, [client, run, job, endedMs]);
  return tail;
}

/** The end of an output, without the colours, and without a line that was cut in front. */
export function lastLines(text: string, count: number): readonly string[] {
  const lines = new Lines();
  lines.push(plain(text));
  return lines.all().slice(-count);
}
