// Numbers in a pipeline's YAML keep their spelling: the master passes 3.10, 01067 and 1234567890123456789 on as written.

import type { ScalarTag, SchemaOptions, Tags } from "yaml";
import { Literal } from "../api/json";

/** A number if it can be written back unchanged, else a `Literal`. */
export function numberOf(text: string): number | Literal {
  return String(Number(text)) === text ? Number(text) : new Literal(text);
}

function exact(tag: Tags[number]): Tags[number] {
  if (typeof tag === "string" || !/:(int|float)$/.test(tag.tag)) return tag;
  const identify = (value: unknown) => value instanceof Literal || typeof value === "number";
  return { ...(tag as ScalarTag), identify, resolve: numberOf, stringify: (node) => String(node.value) };
}

/** Options for the `yaml` package. */
export const EXACT_NUMBERS: SchemaOptions = { customTags: (tags) => tags.map(exact) };
