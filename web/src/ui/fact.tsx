// What a fact is about, as a line.

import { Link } from "wouter";
import type { Fact } from "../api/types";
import { useLive } from "../state/live";
import { useWorld } from "../state/store";
import { toJson } from "../api/json";

/** All fields, or those of `only`, in its order, if it has any of them. */
export function About({ fact, only }: { readonly fact: Fact; readonly only?: readonly string[] }) {
  const all = Object.entries(fact.about);
  const wanted = only?.flatMap((name) => (name in fact.about ? [[name, fact.about[name]] as const] : [])) ?? [];
  return (wanted.length > 0 ? wanted : all).map(([name, value]) => (
    <span key={name} className="about">
      <small>{name}</small>{" "}
      {name === "run" ? <Link href={`/runs/${String(value)}`}>{String(value)}</Link> : name === "worker" ? <WorkerName id={String(value)} /> : <code>{told(value)}</code>}
    </span>
  ));
}

/** The name that people gave it; its id when it has none or is forgotten. */
export function WorkerName({ id }: { readonly id: string }) {
  return <code title={id}>{useWorld(useLive().store, (world) => world.workers.get(id)?.name) || id}</code>;
}

function told(value: unknown): string {
  const text = typeof value === "string" ? value : Array.isArray(value) ? value.join(", ") : toJson(value);
  return text.length > 120 ? `${text.slice(0, 120)}…` : text;
}
