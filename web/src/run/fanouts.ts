// Fan-outs: the instances of a foreach job, or many calls of one function, shown as one. The masters name each job's group.

import type { JobView } from "../api/types";
import { levelsOf, type Vertex } from "../graph/layout";
import { isOver, stateWord } from "../ui/states";

const FOLDED_CALLS_MIN = 20; // as in titan/limits.py
const BY_URGENCY = ["FAILED", "DEAD", "RUNNING", "WAITING", "PENDING", "CANCELLED", "COMPLETED", "SKIPPED"];

type Jobs = ReadonlyMap<string, JobView>;
export type Counts = Readonly<Record<string, number>>;

export const isCalls = (group: string) => group.endsWith("()");

const KEY = /\.[0-9a-f]{12}(-[0-9]+)?(?=\.|$)/g; // as in titan/fsm/rules/fan_outs.py

/** A job's name for people: a call that a task has made goes by its function. */
export const nameOf = (id: string) => id.replace(KEY, "").replace(/(^|\.)(.+)\.map\.\2(?=\.|$|\()/, "$1$2");

const counted = new WeakMap<Jobs, ReadonlyMap<string, Counts>>(); // the store has a new map after each batch

/** The items of each group by state. One pass serves all boxes of a graph. */
export function countsByGroup(jobs: Jobs): ReadonlyMap<string, Counts> {
  const known = counted.get(jobs);
  if (known !== undefined) return known;
  const groups = new Map<string, Record<string, number>>();
  for (const { group, state } of jobs.values()) {
    if (!group) continue;
    let counts = groups.get(group);
    if (counts === undefined) groups.set(group, (counts = {}));
    counts[state] = (counts[state] ?? 0) + 1;
  }
  counted.set(jobs, groups);
  return groups;
}

const marked = new WeakMap<Jobs, ReadonlyMap<string, number>>();

/** How many items of each group a person has marked. */
export function marksByGroup(jobs: Jobs): ReadonlyMap<string, number> {
  const known = marked.get(jobs);
  if (known !== undefined) return known;
  const groups = new Map<string, number>();
  for (const { group, mark } of jobs.values()) if (group && mark) groups.set(group, (groups.get(group) ?? 0) + 1);
  marked.set(jobs, groups);
  return groups;
}

/** States with their counts, failures first. */
export function ranked(counts: Counts): readonly (readonly [string, number])[] {
  return BY_URGENCY.flatMap((state) => (counts[state] ? [[state, counts[state]] as const] : []));
}

export function countWords(counts: Counts): string {
  return ranked(counts)
    .map(([state, count]) => `${count.toLocaleString("en")} ${stateWord(state)}`)
    .join(", ");
}

/** That of the most urgent item. The foreach job has the last word, and no fan-out completes before it. */
export function stateOf(counts: Counts, foreach: JobView | undefined): string {
  const state = ranked(counts)[0]?.[0] ?? "PENDING";
  return foreach !== undefined && (isOver(foreach.state) || state === "COMPLETED" || state === "SKIPPED") ? foreach.state : state;
}

/** The items of a group whose name, id or reason contains `text`: failures first, then in their order. */
export function itemsOf(jobs: Jobs, group: string, text: string, state: string): JobView[] {
  const part = text.trim().toLowerCase();
  const buckets = new Map(BY_URGENCY.map((each) => [each, [] as JobView[]]));
  for (const job of jobs.values()) {
    if (job.group !== group || (state !== "" && job.state !== state)) continue;
    if (part === "" || `${job.item}\n${job.id}\n${job.reason}`.toLowerCase().includes(part)) buckets.get(job.state)?.push(job);
  }
  return [...buckets.values()].flat();
}

export interface Folded {
  readonly vertices: readonly Vertex[];
  readonly groups: ReadonlySet<string>; // the vertices that stand for a fan-out
}

/** The graph with one vertex for each fan-out. Calls that feed each other, as in a tree, stay apart. */
export function fold(vertices: readonly Vertex[], jobs: Jobs): Folded {
  const members = new Map<string, string[]>();
  for (const { id } of vertices) {
    const group = jobs.get(id)?.group;
    if (group && members.get(group)?.push(id) === undefined) members.set(group, [id]);
  }
  let levels: ReadonlyMap<string, number> | undefined;
  const into = new Map<string, string>();
  for (const [group, ids] of members) {
    if (isCalls(group) && (ids.length < FOLDED_CALLS_MIN || new Set(ids.map((id) => (levels ??= levelsOf(vertices)).get(id))).size > 1)) continue;
    for (const id of ids) into.set(id, group);
  }
  if (into.size === 0) return { vertices, groups: new Set() };
  const parentsOf = new Map<string, Set<string>>();
  for (const vertex of vertices) {
    const id = into.get(vertex.id) ?? vertex.id;
    const parents = parentsOf.get(id) ?? new Set();
    for (const parent of vertex.parents) parents.add(into.get(parent) ?? parent);
    parents.delete(id);
    parentsOf.set(id, parents);
  }
  return { vertices: [...parentsOf].map(([id, parents]) => ({ id, parents: [...parents] })), groups: new Set(into.values()) };
}
