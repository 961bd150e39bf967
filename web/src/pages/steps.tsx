// What a job has worked out so far, as a conversation or a tree with time and cost: later attempts do not pay for it again.

import { useEffect, useMemo, useState } from "react";
import type { JobView, Page, StepView } from "../api/types";
import { attemptsOf } from "../run/attempts";
import { useLive } from "../state/live";
import { wordsOf } from "../ui/act";
import { Empty } from "../ui/parts";
import { duration } from "../ui/time";
import { Conversation, textOf } from "./conversation";
import { asTree, costWords, type StepNode, spentBy } from "./step-tree";
import "../styles/steps.css";

const AGAIN_MS = 1000;

/** All pages of them, then the new ones for as long as the job runs. */
function useSteps(job: JobView) {
  const { client } = useLive();
  const [steps, setSteps] = useState<readonly StepView[] | null>(null);
  const [problem, setProblem] = useState("");
  const path = `/api/v1/runs/${encodeURIComponent(job.run)}/jobs/${encodeURIComponent(job.id)}/steps`;
  const isRunning = job.state === "RUNNING";
  useEffect(() => {
    let isHere = true;
    let timer = 0;
    let known: readonly StepView[] = [];
    async function more(): Promise<void> {
      try {
        const page = await client.get<Page<StepView>>(`${path}?after=${encodeURIComponent(known.at(-1)?.key ?? "")}`);
        if (!isHere) return;
        if (page.items.length > 0) known = [...known, ...page.items];
        setSteps(known);
        setProblem("");
        if (page.next) return more();
      } catch (error) {
        if (!isHere) return;
        setProblem(wordsOf(error));
      }
      if (isRunning) timer = window.setTimeout(more, AGAIN_MS);
    }
    void more();
    return () => {
      isHere = false;
      window.clearTimeout(timer);
    };
  }, [client, path, isRunning]);
  return { steps, problem };
}

export function Steps({ job }: { readonly job: JobView }) {
  const { steps, problem } = useSteps(job);
  const tree = useMemo(() => asTree(steps ?? []), [steps]);
  const [isTree, setTree] = useState(false);
  if (problem !== "") return <p className="problem">{problem}</p>;
  if (steps === null) return <Empty>…</Empty>;
  if (steps.length === 0) return <Empty>No steps yet. Record steps in your job with titan.sdk.step(…).</Empty>;
  const numbers = new Map(attemptsOf(job).map((attempt) => [attempt.id, attempt.number]));
  const longestMs = Math.max(1, ...steps.map((step) => step.duration_ms));
  const table = (
    <table className="rows step-tree" aria-label={`Steps of ${job.id}`}>
      <thead>
        <tr>
          <th>step</th>
          <th className="number">attempt</th>
          <th className="number">duration</th>
          <th className="number">cost</th>
        </tr>
      </thead>
      <tbody>
        <Rows nodes={tree} depth={0} longestMs={longestMs} numbers={numbers} />
      </tbody>
      <tfoot>
        <tr>
          <td colSpan={2}>total</td>
          <td className="number">{duration(tree.reduce((sum, node) => sum + node.step.duration_ms, 0))}</td>
          <td className="number">{costWords(spentBy(tree))}</td>
        </tr>
      </tfoot>
    </table>
  );
  if (!steps.some((step) => step.messages.length > 0)) return table;
  return (
    <>
      <div className="conversation-head">
        <strong>{costWords(spentBy(tree))}</strong>
        <button type="button" onClick={() => setTree(!isTree)}>
          {isTree ? "Show the conversation" : "Show all steps"}
        </button>
      </div>
      {isTree ? table : <Conversation steps={steps} numbers={numbers} />}
    </>
  );
}

interface Place {
  readonly depth: number;
  readonly longestMs: number;
  readonly numbers: ReadonlyMap<number, number>;
}

function Rows({ nodes, ...place }: Place & { readonly nodes: readonly StepNode[] }) {
  return nodes.map((node) => <Row key={node.step.key} node={node} {...place} />);
}

function Row({ node: { step, inside, spent }, depth, longestMs, numbers }: Place & { readonly node: StepNode }) {
  const [isOpen, setOpen] = useState(true);
  const indent = { paddingLeft: `${1.4 + depth * 1.2}rem` };
  return (
    <>
      <tr className="step">
        <td style={indent} title={step.work}>
          {inside.length === 0 ? (
            step.name
          ) : (
            <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
              {step.name}
            </button>
          )}
        </td>
        <td className="number">{numbers.get(step.attempt) ?? "earlier"}</td>
        <td className="number step-time" style={{ backgroundSize: `${(100 * step.duration_ms) / longestMs}% 3px` }}>
          {duration(step.duration_ms)}
        </td>
        <td className="number">{costWords(spent)}</td>
      </tr>
      {step.result && (
        <tr className="step-values">
          <td colSpan={4} style={indent}>
            {step.input && <Preview label="input" text={step.input} />}
            <Preview label="result" text={step.messages.map(textOf).join("\n") || step.result} />
          </td>
        </tr>
      )}
      {isOpen && <Rows nodes={inside} depth={depth + 1} longestMs={longestMs} numbers={numbers} />}
    </>
  );
}

/** One line, which opens to the whole recorded text. */
function Preview({ label, text }: { readonly label: string; readonly text: string }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <button type="button" className="step-preview" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
      <span>{label}</span>
      <code>{text}</code>
    </button>
  );
}
