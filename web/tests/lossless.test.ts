import { expect, test } from "vitest";
import type { Source } from "../src/api/types";
import { parseJson, toJson } from "../src/api/json";
import { edited, parse } from "../src/build/document";
import { mergedText } from "../src/build/merge";
import { changesOf, filesOf, rebased, untouched } from "../src/build/origin";
import { withLineEnds } from "../src/ui/line-ends";

test("users' numbers survive JSON, and other numbers stay numbers", () => {
  const text = String.raw`{"parameters":{"id":1234567890123456789,"f":2.0,"text":"a \" 1.0 \\"}}`;
  expect(toJson(parseJson(text))).toBe(text);
  expect(parseJson('{"load":1.0,"default":5}')).toEqual({ load: 1, default: 5 });
});

test("an edit keeps the line ends of other lines", () => {
  expect(withLineEnds("a\r\nb\nc\r", "a\nx\nb\nc\n")).toBe("a\r\nx\r\nb\nc\r");
});

const YAML = `parameters:
  account:   1234567890123456789   # the customer
  zip: 01067
  rate: 1e3
  version: 3.10
jobs:
  - {id: 007, command: "true"}
`;

test.each(["\n", "\r\n"])("a change in the graph or the sidebar leaves other lines alone", (end) => {
  const text = YAML.replaceAll("\n", end);
  expect(edited(text, (editor) => editor.set("007", "retries", 1))).toBe(text.replace('"true"', '"true", retries: 1'));
  const parameters = { ...(parse(text).root["parameters"] as object), rate: 5 };
  expect(edited(text, (editor) => editor.setRoot("parameters", parameters))).toBe(text.replace("1e3", "5"));
});

test("a merge takes both changes or none", () => {
  expect(mergedText("a\nb\nc\n", "A\nb\nc\nd\n", "a\nB\nc\nd\n")).toBe("A\nB\nc\nd\n");
  expect(mergedText("a\nb\n", "a\nx\n", "a\ny\n")).toBeNull();
  expect(mergedText("a\n", "a\nx\n", "a\ny\n")).toBeNull();
});

test("a draft holds only changed files, and does not undo a later version's", () => {
  const source = { yaml: "", base: {}, files: { a: "1\n2\n", b: "", same: "" }, binary: {}, left_out: ["large"] } as unknown as Source;
  const changes = changesOf(source, { ...filesOf(source), files: { a: "0\n2\n", same: "" } });
  expect(changes).toEqual({ files: { a: "0\n2\n" }, binary: {}, removed: ["b"] });
  const onto = (files: Record<string, string>) => rebased({ ...untouched(source), ...changes }, source, { ...source, files });
  expect(onto({ a: "1\n3\n", b: "" }).files).toEqual({ a: "0\n3\n" });
  expect(() => onto({ a: "1\n2\n", b: "fixed" })).toThrow("conflict");
});
