// JSON without rounding users' values. A JavaScript number turns 1234567890123456789 into 1234567890123456800 and 2.0
// into 2, and jobs would see the difference.

import { drawn } from "./random";

/** A number, or any other JSON or YAML literal, that is written back exactly as it was read. */
export class Literal {
  constructor(readonly text: string) {}

  toString(): string {
    return this.text;
  }
}

const USER_VALUES = ["parameters", "answers", "default", "choices"]; // the fields of the API that hold them
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const MARK = drawn(32);

/** Like `JSON.parse`, but a user's number that would change becomes a `Literal`. */
export function parseJson(text: string): unknown {
  if (!USER_VALUES.some((name) => text.includes(`"${name}":`))) return JSON.parse(text);
  const marked = text.replace(TOKEN, (token) => (token.startsWith('"') || String(Number(token)) === token ? token : `"${MARK}${token}"`));
  return marked === text ? JSON.parse(text) : unmarked(JSON.parse(marked), false);
}

function unmarked(value: unknown, isUsers: boolean): unknown {
  if (typeof value === "string" && value.startsWith(MARK)) {
    const text = value.slice(MARK.length);
    return isUsers ? new Literal(text) : Number(text);
  }
  if (Array.isArray(value)) return value.map((each) => unmarked(each, isUsers));
  if (value === null || typeof value !== "object") return value;
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, unmarked(each, isUsers || USER_VALUES.includes(key))]));
}

/** Like `JSON.stringify`, with each `Literal` as its text. */
export function toJson(value: unknown): string {
  const texts: string[] = [];
  const marked = JSON.stringify(value, (_, each: unknown) => (each instanceof Literal ? (texts.push(each.text), MARK) : each));
  return texts.length === 0 ? marked : marked.replaceAll(`"${MARK}"`, () => texts.shift() ?? "");
}
