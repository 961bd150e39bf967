import { expect, onTestFinished, test, vi } from "vitest";
import { Client } from "../src/api/client";
import { followLog } from "../src/api/log";
import { Masters } from "../src/api/masters";
import { keepSession, proofFor } from "../src/api/session";
import type { JobView } from "../src/api/types";
import { lastLines } from "../src/dead/tail";
import { LogBuffer, Matches, stepped } from "../src/log/buffer";
import { isError, patternOf, spansOf } from "../src/log/text";
import { addressOf } from "../src/run/address";
import { attemptsOf, firstFailure } from "../src/run/attempts";
import { LINES_MAX } from "../src/ui/lines";

const bytes = (text: string) => new TextEncoder().encode(text);
const link = (address: string, text: string) => `\u001b]8;;${address}\u001b\\${text}\u001b]8;;\u0007`;

test("a line has the time of its first byte, however the bytes were cut", () => {
  const log = new LogBuffer();
  for (const byte of bytes("äää\nb\nc")) log.push(Uint8Array.of(byte));
  log.addTimes({ at_ms: [10, 20, 30], sizes: [2, 7, 9] });
  expect([1, 2, 3].map((line) => log.timeOf(line))).toEqual([10, 30, undefined]);
  expect([log.untimedFrom, log.excerpt(1, 99)]).toEqual([9, "äää\nb\nc\n"]);
});

test("lines keep their numbers, times and hits while a log grows and its beginning is dropped", () => {
  const log = new LogBuffer();
  const hits = new Matches(log, (line) => line.includes("hit"));
  log.push(bytes("hit\nh"));
  expect(hits.lines()).toEqual([1]);
  log.push(bytes("it\n"));
  log.addTimes({ at_ms: [10, 20], sizes: [4, 8] });
  expect([...hits.lines(), ...hits.lines()]).toEqual([1, 2, 1, 2]);
  log.push(bytes("\n".repeat(LINES_MAX - 1)));
  expect([log.first, hits.lines(), log.timeOf(2), log.isAboutToDrop(2)]).toEqual([2, [2], 20, true]);
  expect([stepped([2, 5], 5, 1), stepped([2, 5], 2, -1), stepped([2, 5], 3, 1)]).toEqual([2, 5, 5]);
});

test("web addresses are links, other addresses are not, and nothing turns the text around", () => {
  const spans = spansOf(`\u001b[31m${link("https://a.test/x", "docs")}${link("javascript:x", "no")}\u001b[0m(http://b.test).\u202e`, null);
  expect(spans.map(({ text, href, classes }) => [text, href, classes])).toEqual([
    ["docs", "https://a.test/x", "ansi-red"],
    ["no", "", "ansi-red"],
    ["(", "", ""],
    ["http://b.test", "http://b.test", ""],
    [").‹U+202E›", "", ""],
  ]);
});

test("a hit is taken literally and may reach over colours", () => {
  const spans = spansOf("x\u001b[1mA\u001b[0m(a(y", patternOf("a("));
  expect(spans.map((span) => (span.isHit ? `<${span.text}>` : span.text)).join("")).toBe("x<A><(><a(>y");
});

test("errors are told from lines that only speak of them", () => {
  const errors = ["Traceback (most recent call last):", "KeyError: 'x'", "12:00 ERROR db", "a.c:1:2: error: x", "error[E0308]: y", "sh: 1: foo: not found", '{"level":"error"}'];
  expect(errors.filter((line) => !isError(line))).toEqual([]);
  expect(["0 errors", "wrote error.log", "PASS=5 ERROR=0", "mean squared error: 0.3", "on_error: stop"].filter(isError)).toEqual([]);
});

test("a run opens at the cause of its failure, and attempts count from 1", () => {
  const job = (id: string, ended_ms: number, parents: string[] = []) => [id, { id, state: "FAILED", ended_ms, parents } as JobView] as const;
  expect(firstFailure(new Map([job("child", 5, ["cause"]), job("later", 9), job("cause", 5)]))).toBe("cause");
  const tried = { attempts: 7, live: 57, history: [[45, "w", 1, 2, 3, ""]] } as unknown as JobView;
  expect(attemptsOf(tried).map(({ number, id }) => [number, id])).toEqual([[6, 45], [7, 57]]);
});

test("nonsense in the address gives the defaults", () => {
  expect(addressOf(new URLSearchParams("view=x&tab=y&attempt=-1&line=1e9"))).toEqual(addressOf(new URLSearchParams()));
});

test("an attempt that Titan has called off has not failed", () => {
  const stateOf = (cause: string) => attemptsOf({ attempts: 1, live: 0, history: [[1, "w", 1, 2, -1, cause]] } as unknown as JobView)[0]?.state;
  const causes = ["suspended", "drained", "left", "rerouted", "stopped", "replaced", "timeout", "lost"];
  expect(causes.filter((cause) => stateOf(cause) === "FAILED")).toEqual(["timeout", "lost"]);
});

test("the last lines of a failure have no codes of the terminal", () => {
  expect(lastLines(`see ${link("https://a.example", "this")}\u001b(B\u001b[m\n`, 1)).toEqual(["see this"]);
});

test("a log is read with the pass at a master that the cookie is not for", async () => {
  const other = "https://other.example";
  vi.stubGlobal("window", { location: { origin: "https://own.example" }, setTimeout, clearTimeout });
  vi.stubGlobal("document", new EventTarget());
  vi.stubGlobal("fetch", async (address: string, { headers }: RequestInit) => {
    if (address.includes("/session")) return Response.json({ is_safe: true, text: "pass" });
    return new Response("line\n", { status: new Headers(headers).get("Authorization") === "Bearer pass" ? 200 : 401 });
  });
  const leave = keepSession(() => window.location.origin);
  onTestFinished(() => void (leave(), vi.unstubAllGlobals()));
  await vi.waitUntil(() => proofFor(other)["Authorization"], 4000);
  const log = new LogBuffer();
  await followLog(new Client(new Masters(other)), { run: "r", job: "a", attempt: 1 }, async (piece) => log.push(piece), new AbortController().signal);
  expect(log.line(1)).toBe("line");
});
