// One line of a log as a terminal would show it: plain text, colours and links. Nothing of it is ever HTML.

import Anser from "anser";

const CSI = /\u001b(?:\[[0-?]*[ -/]*[@-~]|\([A-Z0-9])/g;
const COMMAND = /\u001b[\]_][^\u0007\u001b]*(?:\u0007|\u001b\\)/g; // titles, links, the marks around stderr
const TERMINAL_LINK = /\u001b\]8;[^;\u0007\u001b]*;([^\u0007\u001b]*)(?:\u0007|\u001b\\)/;
const BARE_LINK = /(https?:\/\/[^\s<>‹"'`]*[^\s<>‹"'`.,;:!?)\]}])/;
const REORDERING = /[\u202a-\u202e\u2066-\u2069]/g;
const ERROR = new RegExp(
  [
    /\b(?:ERROR|FATAL|CRITICAL|FAILED|FAIL|PANIC)\b(?![=:] ?0\b)/,
    /^Traceback \(most|^Exception in thread|\bpanicked at\b|^npm (?:ERR!|error)/,
    /(?:Error|Exception)(?::|$)/,
    /(?:^\s*|: )(?:error|fatal|fatal error|panic)(?:\[\w+\]| [A-Z]+\d+)?:|\[error\]/,
    /level"?[=:] ?"?(?:error|fatal)/,
    /: (?:command )?not found$|No such file or directory|Permission denied|Segmentation fault/,
  ]
    .map((each) => each.source)
    .join("|"),
);

export interface Span {
  readonly text: string;
  readonly classes: string;
  readonly href: string; // "" or a web address
  readonly isHit: boolean;
}

export function plain(line: string): string {
  return line.includes("\u001b") ? line.replace(COMMAND, "").replace(CSI, "") : line;
}

/** Characters that would turn the text around are shown by their numbers. */
function inOrder(text: string): string {
  return text.replace(REORDERING, (sign) => `‹U+${sign.charCodeAt(0).toString(16).toUpperCase()}›`);
}

/** Whether a plain line reads as common languages, compilers, shells and loggers write an error. */
export function isError(line: string): boolean {
  return ERROR.test(line);
}

/** Finds the text itself, in capitals and small letters alike; null for none. */
export function patternOf(text: string): RegExp | null {
  return text === "" ? null : new RegExp(text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "gi");
}

export function spansOf(line: string, wanted: RegExp | null): readonly Span[] {
  const colours = new Anser(); // one for the line: a colour goes on through a link
  const pieces = inOrder(line).split(TERMINAL_LINK); // text, address, text, address, …
  const spans = pieces.flatMap((piece, at) => {
    if (at % 2 === 1) return [];
    const address = pieces[at - 1] ?? "";
    const text = piece.replace(COMMAND, "").replace(CSI, (code) => (code.endsWith("m") ? code : ""));
    // 55 changes nothing; text before any code would be given no colour.
    return colours.ansiToJson(`\u001b[55m${text}`, { json: true, use_classes: true, remove_empty: true }).flatMap((part) => {
      const span = { text: part.content, classes: [part.fg, ...(part.decorations ?? [])].filter(Boolean).join(" "), href: "", isHit: false };
      return /^https?:\/\//i.test(address) ? [{ ...span, href: address }] : withLinks(span);
    });
  });
  return (wanted === null ? spans : withHits(spans, wanted)).filter((span) => span.text !== "");
}

function withLinks(span: Span): Span[] {
  return span.text.split(BARE_LINK).map((text, at) => ({ ...span, text, href: at % 2 === 1 ? text : "" }));
}

/** Cut where hits begin and end; one may reach over several colours. */
function withHits(spans: readonly Span[], wanted: RegExp): Span[] {
  const whole = spans.map((span) => span.text).join("");
  const edges = [...whole.matchAll(wanted)].flatMap((hit) => [hit.index, hit.index + hit[0].length]);
  const parts: Span[] = [];
  let [from, passed] = [0, 0];
  for (const span of spans) {
    const end = from + span.text.length;
    while (from < end) {
      const to = Math.min(end, edges[passed] ?? end);
      parts.push({ ...span, text: whole.slice(from, to), isHit: passed % 2 === 1 });
      if (to === edges[passed]) passed += 1;
      from = to;
    }
  }
  return parts;
}
