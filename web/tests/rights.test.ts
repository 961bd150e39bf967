// What is offered is what a master would let through.

import { describe, expect, test } from "vitest";
import { fits, whyNot } from "../src/api/rights";

const eve = { name: "eve", role: "submitter", is_safe: true, how: "password", rights: ["view", "submit"], may: [] };

describe("rights", () => {
  test("are those of the role, and everybody's in an open cluster", () => {
    expect(whyNot(eve, "submit")).toBe("");
    expect(whyNot(eve, "operate")).toBe("Requires the operator role; eve has the submitter role");
    expect(whyNot({ ...eve, is_safe: false, rights: [] }, "admin")).toBe("");
    expect(whyNot(null, "admin")).toBe("");
  });
  test("can be narrowed by name, label and key; what is not known of a run fits", () => {
    const narrow = { ...eve, may: [["submit:etl-*,team=data", "keys:etl/*"]] };
    const run = (name: string, labels?: Record<string, string>) => whyNot(narrow, "submit", { kind: "submit", name, labels });
    expect(run("etl-1", { team: "data" })).toBe("");
    expect(run("etl-1")).toBe("");
    expect(run("etl-1", { team: "web" })).toBe("eve has this permission only for submit:etl-*,team=data, keys:etl/*");
    expect(run("other", { team: "data" })).not.toBe("");
    expect(whyNot(narrow, "submit", { kind: "keys", name: "etl/a/b" })).toBe("");
    expect(whyNot(narrow, "submit", { kind: "keys", name: "x" })).not.toBe("");
    expect(whyNot({ ...narrow, may: [...narrow.may, ["submit:web"]] }, "submit", { kind: "submit", name: "etl-1" })).not.toBe("");
  });
  test("take patterns as a shell does", () => {
    for (const [text, pattern, is] of [["a.b", "a.b", true], ["axb", "a.b", false], ["ab\nc", "a*", true], ["b1", "[!a]?", true], ["a1", "[!a]?", false], ["a]", "a]", true], ["[", "[", true], ["]x", "[]]x", true]] as const) {
      expect([text, pattern, fits(text, pattern)]).toEqual([text, pattern, is]);
    }
  });
});
