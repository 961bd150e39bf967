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
    <Panel title="What changed">
      <div className="filters">
        {chooser("from", from, before)}
        {chooser("to", to, after)}
      </div>
      {problem !== undefined && <p className="problem">{problem}</p>}
      {versions.length === 1 ? <Empty>There is one version. Saving a change makes the next.</Empty> : before.source && after.source && <Changes before={before.source} after={after.source} />}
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

function Changes({ before, after }: { readonly before: Source; readonly after: Source }) {
  const unread = new Set([...before.left_out, ...after.left_out]);
  const changed = (old: Record<string, string>, fresh: Record<string, string>) => {
    const [was, is] = [new Map(Object.entries(old)), new Map(Object.entries(fresh))];
    const pairs = Object.keys({ ...old, ...fresh }).map((name) => ({ name, was: was.get(name), is: is.get(name) }));
    return pairs.filter((each) => each.was !== each.is && !unread.has(each.name));
  };
  const textsOf = (source: Source) => ({ "pipeline.yaml": stringify(source.pipeline), ...source.files });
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
      {unread.size > 0 && <Empty>Too large to compare: {[...unread].join(", ")}</Empty>}
      {texts.length + binary.length + unread.size === 0 && <Empty>Declaration and files are the same.</Empty>}
    </div>
  );
}
