// Text that arrives in pieces, as lines: bounded, and with carriage returns treated as a terminal would.

export const LINES_MAX = 200_000;
const CHARS_MAX = 50_000_000; // of all lines
const LINE_CHARS_MAX = 20_000;

export class Lines {
  readonly lines: string[] = [];
  dropped = 0; // of the oldest
  private chars = 0;
  private rest = "";

  push(text: string): void {
    const parts = (this.rest + text).split("\n");
    const rest = parts.pop() ?? "";
    this.rest = settled(rest) + (rest.endsWith("\r") ? "\r" : "");
    for (const line of parts.map(settled)) {
      this.lines.push(line);
      this.chars += line.length;
    }
    let extra = 0;
    for (; this.lines.length - extra > LINES_MAX || this.chars > CHARS_MAX; extra += 1) this.chars -= this.lines[extra]?.length ?? 0;
    this.lines.splice(0, extra);
    this.dropped += extra;
  }

  get unfinished(): string {
    return settled(this.rest);
  }

  get isNearlyFull(): boolean {
    return this.lines.length > 0.8 * LINES_MAX || this.chars > 0.8 * CHARS_MAX;
  }

  /** All lines, the unfinished last one too. */
  all(): readonly string[] {
    return this.rest === "" ? this.lines : [...this.lines, settled(this.rest)];
  }
}

/** What a terminal would show of a line that goes back to its beginning: progress bars, mostly. */
function settled(line: string): string {
  let end = line.length;
  while (line[end - 1] === "\r") end -= 1;
  const last = line.slice(line.lastIndexOf("\r", end - 1) + 1, end);
  return last.length > LINE_CHARS_MAX ? `${last.slice(0, LINE_CHARS_MAX)} … (truncated; download for the full line)` : last;
}
