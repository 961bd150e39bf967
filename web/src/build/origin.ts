// An edit is a set of changes on top of a run or a saved version. Files that it does not touch stay in the cluster.

import { useEffect, useState } from "react";
import type { Client } from "../api/client";
import type { Source } from "../api/types";
import { pipelinePath } from "../paths";
import { wordsOf } from "../ui/act";
import type { Origin, Snapshot } from "./history";
import { mergedText } from "./merge";

export type FileSet = Pick<Source, "files" | "binary" | "left_out">;

export function fetchSource(client: Client, { run = "", pipeline = "", version = 0 }: Partial<Origin["base"]>): Promise<Source> {
  const path = run === "" ? `${pipelinePath(pipeline)}/source?version=${version}&` : `/runs/${encodeURIComponent(run)}/source?`;
  return client.get<Source>(`/api/v1${path}consistent=true`);
}

/** An edit of this source without any change. */
export function untouched({ base, digest, yaml }: Source): Snapshot {
  return { text: yaml, spots: {}, files: {}, binary: {}, removed: [], origin: { base, digest, yaml } };
}

/** The body of a request to check, run or save it. */
export function bodyOf({ text, files, binary, origin, removed }: Snapshot) {
  return { yaml: text, files, binary, ...(origin && { base: origin.base, removed }) };
}

/** The source of the origin: null while it loads, and if there is none. */
export function useSource(client: Client, origin: Origin | undefined): { source: Source | null; problem: string } {
  const [held, setHeld] = useState<{ of?: Origin; source: Source | null; problem: string }>({ source: null, problem: "" });
  useEffect(() => {
    if (origin === undefined) return;
    let isHere = true;
    fetchSource(client, origin.base).then(
      (source) => isHere && setHeld({ of: origin, source, problem: "" }),
      (error: unknown) => isHere && setHeld({ of: origin, source: null, problem: wordsOf(error) }),
    );
    return () => {
      isHere = false;
    };
  }, [client, origin]);
  return held.of === origin ? held : { source: null, problem: "" };
}

export function namesIn({ files, binary, left_out }: FileSet): string[] {
  return [...Object.keys(files), ...Object.keys(binary), ...left_out].sort();
}

function only(record: Readonly<Record<string, string>>, isKept: (name: string) => boolean): Record<string, string> {
  return Object.fromEntries(Object.entries(record).filter(([name]) => isKept(name)));
}

/** All files of the edit, without the project's copy of the YAML itself. */
export function filesOf(source: Source | null, { files = {}, binary = {}, removed = [] }: Partial<Snapshot> = {}): FileSet {
  const replaced = new Set([source?.file, ...removed, ...Object.keys(files), ...Object.keys(binary)]);
  const isKept = (name: string) => !replaced.has(name);
  return {
    files: { ...only(source?.files ?? {}, isKept), ...files },
    binary: { ...only(source?.binary ?? {}, isKept), ...binary },
    left_out: source?.left_out.filter(isKept) ?? [],
  };
}

/** The inverse of `filesOf`. */
export function changesOf(source: Source | null, next: FileSet): Pick<Snapshot, "files" | "binary" | "removed"> {
  const [before, kept] = [filesOf(source), new Set(namesIn(next))];
  return {
    files: only(next.files, (name) => next.files[name] !== before.files[name]),
    binary: only(next.binary, (name) => next.binary[name] !== before.binary[name]),
    removed: namesIn(before).filter((name) => !kept.has(name)),
  };
}

/** The same changes on top of a later version. Throws if both have changed the same lines or binary files. */
export function rebased(edit: Snapshot, source: Source, latest: Source): Snapshot {
  const conflict = (name: string): never => {
    throw new Error(`Your changes to ${name} conflict with version ${latest.base.version}. Edit your draft to match it, or overwrite it.`);
  };
  const files = { ...edit.files };
  for (const name of [...Object.keys(edit.files), ...Object.keys(edit.binary), ...(edit.removed ?? [])]) {
    const [base, mine, theirs] = [source.files[name], edit.files[name], latest.files[name]];
    if (base === theirs && source.binary[name] === latest.binary[name] && !latest.left_out.includes(name)) continue;
    files[name] = (mine === undefined || theirs === undefined ? null : mergedText(base ?? "", mine, theirs)) ?? conflict(name);
  }
  const text = mergedText(edit.origin?.yaml ?? source.yaml, edit.text, latest.yaml) ?? conflict("the YAML");
  return { ...edit, text, files, origin: untouched(latest).origin };
}
