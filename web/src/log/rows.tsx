// The lines of a log in their scrolling box. Only those in sight, and those that are selected, are elements.

import { defaultRangeExtractor, useVirtualizer, type Range } from "@tanstack/react-virtual";
import { useCallback, useEffect, useRef, type MouseEvent } from "react";
import type { LineRange } from "../run/address";
import { clock, dateTime } from "../ui/time";
import type { LogBuffer } from "./buffer";
import { LineText } from "./line";
import { isError, plain } from "./text";

const LINE_HEIGHT = 19;
const SELECTED_MAX = 2000; // lines beyond those in sight that a selection by the mouse keeps

interface Props {
  readonly log: LogBuffer;
  readonly current: number; // the line that is brought into sight; 0: none
  readonly turn: unknown; // when it is another, that happens again
  readonly follows: boolean;
  readonly marked: LineRange | null;
  readonly wanted: RegExp | null;
  readonly wraps: boolean;
  readonly hasTimes: boolean;
  readonly linkTo: (lines: LineRange) => string;
  readonly onMark: (lines: LineRange | null) => void;
  readonly onLeaveEnd: () => void;
}

export function LogRows({ log, current, turn, follows, marked, wanted, wraps, hasTimes, linkTo, onMark, onLeaveEnd }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const { first, last } = log;
  const rows = useVirtualizer({
    count: last - first + 1,
    getScrollElement: () => box.current,
    getItemKey: useCallback((index: number) => first + index, [first]),
    estimateSize: () => LINE_HEIGHT,
    rangeExtractor: withSelection,
    overscan: 20,
  });
  const height = rows.getTotalSize();
  useEffect(() => {
    if (follows) box.current?.scrollTo({ top: box.current.scrollHeight });
  }, [follows, height, last, rows.scrollRect?.height]);
  const linesBelow = Math.max(-1, Math.min(last - current, 30)); // it is centred again until those have come
  useEffect(() => {
    if (current >= first && current <= last) rows.scrollToIndex(current - first, { align: "center" });
  }, [current, turn, linesBelow, wraps, hasTimes, first, rows.scrollRect?.width, rows.scrollRect?.height]);

  function mark(event: MouseEvent, number: number) {
    if (event.ctrlKey || event.metaKey) return; // for a new tab
    event.preventDefault();
    if (event.shiftKey && marked !== null) onMark([Math.min(marked[0], number), Math.max(marked[0], number)]);
    else onMark(marked?.[0] === number && marked[1] === number ? null : [number, number]);
  }
  function row(index: number) {
    const number = first + index;
    const [text, atMs] = [log.line(number), log.timeOf(number)];
    const isMarked = marked !== null && marked[0] <= number && number <= marked[1];
    const classes = ["line", isError(plain(text)) && "is-error", isMarked && "is-marked", number === current && "is-current"];
    return (
      <div key={number} className={classes.filter(Boolean).join(" ")} data-index={index} ref={rows.measureElement}>
        <a className="at" data-text={number} href={linkTo([number, number])} aria-label={`Line ${number}`} tabIndex={-1} onClick={(event) => mark(event, number)} />
        {hasTimes && atMs !== undefined && <time data-text={clock(atMs)} dateTime={new Date(atMs).toISOString()} title={dateTime(atMs)} />}
        <LineText text={text} wanted={wanted} />
      </div>
    );
  }
  const inSight = rows.getVirtualItems();
  return (
    <div
      className={`log${wraps ? " wraps" : ""}${hasTimes ? " has-times" : ""}`}
      style={{ ["--digits" as string]: String(last).length }}
      ref={box}
      tabIndex={0}
      onWheel={(event) => event.deltaY < 0 && onLeaveEnd()}
      onPointerDown={onLeaveEnd}
      onKeyDown={(event) => ["ArrowUp", "PageUp", "Home"].includes(event.key) && onLeaveEnd()}
      role="log"
      aria-label="Lines"
      aria-live="off"
    >
      <div style={{ height, position: "relative" }}>
        <div className="lines" style={{ transform: `translateY(${inSight[0]?.start ?? 0}px)` }}>
          {inSight.map(({ index }) => row(index))}
        </div>
      </div>
    </div>
  );
}

/** A selection would lose the lines that scroll out of sight, and a click the place from which Shift extends it. */
function withSelection(range: Range): number[] {
  const selection = getSelection();
  const ends = [selection?.anchorNode, selection?.focusNode]
    .map((node) => Number((node instanceof Element ? node : node?.parentElement)?.closest<HTMLElement>(".log .line")?.dataset["index"]))
    .filter((index) => Math.abs(index - range.startIndex) <= SELECTED_MAX);
  return defaultRangeExtractor({ ...range, startIndex: Math.min(range.startIndex, ...ends), endIndex: Math.max(range.endIndex, ...ends) });
}
