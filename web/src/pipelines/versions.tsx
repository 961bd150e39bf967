// The versions of a saved pipeline, and what changed between two of them: in its declaration and in its files.

import { useEffect, useState } from "react";
import { stringify } from "yaml";
import type { PipelineView, Source } from "../api/types";
import { pipelinePath } from "../paths";
import { useLive } from "../state/live";
import { setParams, useParams } from "../state/params";
import { wordsOf } from "../ui/act";
import { Diff } from "../ui/diff";
import { Empty, Panel } from "../ui/parts";
import { RelativeTime } from "../ui/relative-time";
import { filesOf, type FileSet } from "../build/origin";
import { EXACT_NUMBERS } from "../build/numbers";

const NAMES_SHOWN = 20;

interface Version {
  readonly view?: PipelineView;
  readonly source?: Source;
  readonly problem?: string;
}

/** Asked for once: a version never changes. */
function useVersion(name: string, number: number): Version {
  const { client } = useLive();
  const [version, setVersion] = useState<Version>({});
  useEffect(() => {
    let isHere = true;
    const path = `/api/v1${pipelinePath(name)}`;
    setVersion({});
    Promise.all([client.get<PipelineView>(`${path}?version=${number}`), client.get<Source>(`${path}/source?version=${number}`)]).then(
      ([view, source]) => isHere && setVersion({ view, source }),
      (error: unknown) => isHere && setVersion({ problem: wordsOf(error) }),
    );
    return () => {
      isHere = false;
    };
  }, [client, name, number]);
  return version;
}

export function Versions({ latest: { name, version, versions } }: { readonly latest: PipelineView }) {
  const params = useParams();
  const to = Number(params.get("to")) || version;
  const from = Number(params.get("from")) || (versions[versions.indexOf(to) - 1] ?? to);
  const [before, after] = [useVersion(name, from), useVersion(name, to)];
  const problem = before.problem ?? after.problem;
  const chooser = (side: string, chosen: number, { view }: Version) => (
    <span>
      <label>
        {side}{" "}
        <select value={chosen} onChange={(event) => setParams({ [side]: event.target.value })}>
          {[...versions].reverse().map((each) => (
            <option key={each} value={each}>
              version {each}
            </option>
          ))}
        </select>
      </label>{" "}
      {view && <Saved pipeline={view} />}
    </span>
  );
  return (
    <Panel title="Changes">
      <div className="filters">
        {chooser("from", from, before)}
        {chooser("to", to, after)}
      </div>
      {problem !== undefined && <p className="problem">{problem}</p>}
      {versions.length === 1 ? <Empty>This is the only version. Saving a change creates a new one.</Empty> : before.source && after.source && <SourceChanges before={before.source} after={after.source} />}
    </Panel>
  );
}

function Saved({ pipeline }: { readonly pipeline: PipelineView }) {
  return (
    <small>
      saved <RelativeTime ms={pipeline.saved_ms} />
      {pipeline.owner !== "" && ` by ${pipeline.owner}`}
      {pipeline.source && `, commit ${pipeline.source.commit.slice(0, 12)}`}
    </small>
  );
}

/** Submitted text is compared with submitted text, and otherwise both are normalized. */
function SourceChanges({ before, after }: { readonly before: Source; readonly after: Source }) {
  const isAlike = before.is_generated === after.is_generated && before.yaml !== after.yaml;
  const side = (source: Source) => ({ ...filesOf(source), yaml: isAlike ? source.yaml : stringify(source.pipeline, EXACT_NUMBERS) });
  return <Changes file={after.file} before={side(before)} after={side(after)} />;
}

type Side = FileSet & { readonly yaml: string };

export function Changes({ file, before, after }: { readonly file: string; readonly before: Side; readonly after: Side }) {
  const unread = new Set([...before.left_out, ...after.left_out]);
  const changed = (old: Record<string, string>, fresh: Record<string, string>) => {
    const [was, is] = [new Map(Object.entries(old)), new Map(Object.entries(fresh))];
    const pairs = Object.keys({ ...old, ...fresh }).map((name) => ({ name, was: was.get(name), is: is.get(name) }));
    return pairs.filter((each) => each.was !== each.is && !unread.has(each.name));
  };
  const textsOf = (side: Side) => ({ [file]: side.yaml, ...side.files });
  const texts = changed(textsOf(before), textsOf(after));
  const binary = changed(before.binary, after.binary);
  return (
    <div className="stack">
      {texts.map(({ name, was, is }) => (
        <section key={name}>
          <h3>
            {name} <small>{was === undefined ? "added" : is === undefined && "removed"}</small>
          </h3>
          <Diff before={was ?? ""} after={is ?? ""} />
        </section>
      ))}
      {binary.length > 0 && <Empty>Binary files that differ: {binary.map((each) => each.name).join(", ")}</Empty>}
      {unread.size > 0 && <Empty>Too large to compare: {[...unread].slice(0, NAMES_SHOWN).join(", ")}{unread.size > NAMES_SHOWN && ` and ${unread.size - NAMES_SHOWN} more`}</Empty>}
      {texts.length + binary.length + unread.size === 0 && <Empty>The definition and files are identical.</Empty>}
    </div>
  );
}
