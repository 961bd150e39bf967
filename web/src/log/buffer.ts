// What the page holds of one attempt's log: its newest lines by their numbers, and when each was written.

import type { LogTimes } from "../api/types";
import { Lines } from "../ui/lines";
import { plain } from "./text";

const LINE_FEED = 10;

export class LogBuffer {
  private readonly text = new Lines();
  private readonly decoder = new TextDecoder();
  private readonly starts = [0]; // the byte at which each line begins
  private readonly times: number[] = []; // of the first lines, as far as they are known
  private size = 0;

  push(bytes: Uint8Array): void {
    for (let at = bytes.indexOf(LINE_FEED); at >= 0; at = bytes.indexOf(LINE_FEED, at + 1)) this.starts.push(this.size + at + 1);
    this.size += bytes.length;
    const before = this.first;
    this.text.push(this.decoder.decode(bytes, { stream: true }));
    this.starts.splice(0, this.first - before);
    this.times.splice(0, this.first - before);
  }

  /** The number of the oldest line that is kept; a log begins with 1. */
  get first(): number {
    return this.text.dropped + 1;
  }

  get last(): number {
    return this.text.dropped + this.text.lines.length + (plain(this.text.unfinished) === "" ? 0 : 1);
  }

  line(number: number): string {
    return this.text.lines[number - this.first] ?? this.text.unfinished;
  }

  /** These lines without colours, each with its line feed. */
  excerpt(from: number, to: number): string {
    const [first, last] = [Math.max(from, this.first), Math.min(to, this.last)];
    return Array.from({ length: last - first + 1 }, (_, at) => `${plain(this.line(first + at))}\n`).join("");
  }

  /** Whether more output would soon push this line out. */
  isAboutToDrop(number: number): boolean {
    return this.text.isNearlyFull && number >= this.first && number < this.first + (this.last - this.first) / 4;
  }

  timeOf(number: number): number | undefined {
    return this.times[number - this.first];
  }

  /** The byte at which the first line without a time begins; undefined when all have one. */
  get untimedFrom(): number | undefined {
    return this.first + this.times.length > this.last ? undefined : this.starts[this.times.length];
  }

  /** Take the samples from `untimedFrom` on. A line has the time of the first one that counts its first byte. */
  addTimes({ at_ms, sizes }: LogTimes): void {
    at_ms.forEach((atMs, at) => {
      while ((this.starts[this.times.length] ?? Infinity) < (sizes[at] ?? 0)) this.times.push(atMs);
    });
  }
}

/** The numbers of the lines that pass a test. While a log grows, only what is new is looked at. */
export class Matches {
  private found: number[] = [];
  private next = 1;

  constructor(
    private readonly log: LogBuffer,
    private readonly test: (plainLine: string) => boolean,
  ) {}

  lines(): readonly number[] {
    const { first, last } = this.log;
    if (this.found.at(-1) === this.next) this.found.pop(); // the last line may have grown since
    if ((this.found[0] ?? first) < first) this.found = this.found.filter((number) => number >= first);
    for (let number = Math.max(first, this.next); number <= last; number += 1) {
      if (this.test(plain(this.log.line(number)))) this.found.push(number);
    }
    this.next = last;
    return this.found;
  }
}

/** The next of `lines` after `from`, or the one before it; round again at the ends. */
export function stepped(lines: readonly number[], from: number, way: 1 | -1): number | undefined {
  return way === 1 ? (lines.find((line) => line > from) ?? lines[0]) : (lines.filter((line) => line < from).at(-1) ?? lines.at(-1));
}
