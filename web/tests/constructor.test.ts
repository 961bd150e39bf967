import { expect, test } from "vitest";
import { completionsAt, type Names } from "../src/build/completion";
import { parse } from "../src/build/document";
import { spotInSight, spotsOf } from "../src/build/placing";
import { NODE_HEIGHT, NODE_WIDTH, type Spot } from "../src/graph/layout";

const job = { properties: { trigger: { enum: ["all_done"] }, health: { anyOf: [{ properties: { http: {} } }] }, old: { deprecated: true } } };
const NAMES: Names = { schema: { properties: { name: {} }, $defs: { job, defaults: {} } }, jobs: ["a", "b-1", "me"], parameters: ["day"], files: ["x.py"] };

test.each([
  ["na", ["name"]],
  ["    tr", ["trigger", "health"]],
  ["  - ", ["trigger", "health"]],
  ["    trigger: al", ["all_done"]],
  ["    health:\n      h", ["http"]],
  ["    depends_on: [a, ", ["b-1"]],
  ["    depends_on:\n    - ", ["a", "b-1"]],
  ["    file: x", ["x.py"]],
  ["    command: echo ${{ par", ["params.day", "outputs.a", 'outputs["b-1"]']],
  ["    command: echo ${{ 1 }} a", []],
  ["    command: |\n      tr", []],
  ["    # tr", []],
])("after %j the editor offers %j", (typed, labels) => {
  expect(completionsAt(`jobs:\n  - id: me\n${typed}`, NAMES).options.map((option) => option.label)).toEqual(labels);
});

test.each([
  ["    command: echo a: b", "quote a value"],
  ["\tcommand: x", "spaces"],
  ["    depends_on: [a\n  - id: b", "closing ]"],
  ['    command: "x', 'closing "'],
  ["    command x\n    retries: 1", "name: value"],
  ["    id: b", "duplicate field"],
])("the mistake %j is told once, in plain words", (line, words) => {
  expect(parse(`jobs:\n  - id: a\n${line}\n`).flaws.map((flaw) => flaw.message)).toEqual([expect.stringContaining(words)]);
});

test("a chain of new jobs stays in sight, and none covers another", () => {
  const spots: Record<string, Spot> = {};
  for (let n = 0; n < 8; n += 1) {
    const { x, y } = spotInSight([`j${n - 1}`], spots, [{ x: 0, y: 0 }, { x: 700, y: 300 }]);
    expect([x >= 0, x + NODE_WIDTH <= 700, y >= 0, y + NODE_HEIGHT <= 300]).not.toContain(false);
    expect(Object.values(spots).filter((other) => Math.abs(other.x - x) < NODE_WIDTH && Math.abs(other.y - y) < NODE_HEIGHT)).toEqual([]);
    spots[`j${n}`] = { x, y };
  }
});

test("a typed job goes beside its parent and moves none that was placed", () => {
  const spots = spotsOf([{ id: "a", parents: [] }, { id: "b", parents: ["a"] }], { a: { x: 500, y: 70 } });
  expect(spots).toEqual({ a: { x: 500, y: 70 }, b: { x: 732, y: 70 } });
});
