// The same pipeline as a script for the Python SDK, for people to take along. It is made from the YAML and
// never read back: Python can say more than a pipeline's YAML can.

import type { Pipeline } from "./document";
import { Literal } from "../api/json";

const ORDER = ["id", "file"]; // positional
const NAMES: Readonly<Record<string, string>> = { type: "job_type", depends_on: "parents" };

export function pythonOf(pipeline: Pipeline): string {
  const defaults = asRecord(pipeline.root["defaults"]);
  const edition = Number(pipeline.root["edition"] ?? 1);
  const jobs = pipeline.jobs.map((job) => {
    const fields = { ...defaults, ...job.fields };
    if (job.fields["command"] !== undefined) delete fields["file"];
    // TitanJob has the defaults of edition 1.
    if (edition >= 2) {
      if (typeof fields["command"] === "string") fields["shell"] = "strict";
      if (job.type === "run") fields["retries"] ??= 0;
    }
    const words = [literal(String(fields["id"]))];
    if (fields["file"] !== undefined) words.push(literal(fields["file"]));
    for (const [name, value] of Object.entries(fields)) {
      if (ORDER.includes(name) || value === undefined || value === null) continue;
      const inSdk = name === "delay" ? millisecondsIn(value) : name === "type" ? job.type : value;
      words.push(`${NAMES[name] ?? name}=${literal(inSdk)}`);
    }
    return `    TitanJob(${words.join(", ")}),\n`;
  });
  const parameters = asRecord(pipeline.root["parameters"]);
  const more = Object.keys(parameters).length > 0 ? `, parameters=${literal(parameters)}` : "";
  const concurrency = pipeline.root["concurrency"] ?? null;
  const limit = concurrency === null ? "" : `, concurrency=${literal(concurrency)}`;
  const choice = edition >= 3 ? `, use_edition\n\nuse_edition(${edition})` : "";
  return (
    `from titan.sdk import TitanClient, TitanJob${choice}\n\n` +
    `jobs = [\n${jobs.join("")}]\n\n` +
    `run = TitanClient().submit_dag(${literal(pipeline.name || "my-pipeline")}, jobs${more}${limit})\n` +
    "print(run)\nprint(run.wait())\n"
  );
}

const UNIT_MS: Readonly<Record<string, number>> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };

/** A length of time of the YAML, which the master has checked: seconds, or text like 1h30m. */
function millisecondsIn(value: unknown): unknown {
  if (!Number.isNaN(Number(value))) return Math.round(Number(value) * 1000);
  const parts = [...String(value).toLowerCase().matchAll(/([\d.]+)\s*([a-z]+)/g)];
  const sum = parts.reduce((total, [, amount, unit = ""]) => total + Number(amount) * (/^(ms|milli)/.test(unit) ? 1 : (UNIT_MS[unit[0] ?? ""] ?? NaN)), 0);
  return parts.length > 0 && !Number.isNaN(sum) ? Math.round(sum) : value;
}

function asRecord(value: unknown): Record<string, unknown> {
  return value !== null && typeof value === "object" && !Array.isArray(value) ? (value as Record<string, unknown>) : {};
}

/** A value as a Python literal. */
export function literal(value: unknown): string {
  if (value === null || value === undefined) return "None";
  if (value === true) return "True";
  if (value === false) return "False";
  if (typeof value === "number") {
    return Number.isFinite(value) ? String(value) : `float(${JSON.stringify(String(value).toLowerCase())})`;
  }
  if (value instanceof Literal) return /^-?(0|[1-9]\d*)(\.0)?$/.test(value.text) ? value.text : JSON.stringify(value.text);
  if (typeof value === "bigint") return String(value);
  if (Array.isArray(value)) return `[${value.map(literal).join(", ")}]`;
  if (typeof value === "object") {
    return `{${Object.entries(value).map(([key, each]) => `${literal(key)}: ${literal(each)}`).join(", ")}}`;
  }
  return JSON.stringify(String(value)); // JSON's escapes mean the same in Python
}
