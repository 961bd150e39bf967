// The graph of the constructor: jobs are dragged, connected, chosen by a box, deleted. It draws what the YAML says
// and reports what people do; it keeps nothing but where things stand while they are being dragged.

import {
  Background,
  Controls,
  Handle,
  MiniMap,
  Position,
  ReactFlow,
  SelectionMode,
  type Edge,
  type Node,
  type NodeChangeset,
  type ReactFlowInstance,
} from "@xyflow/react";
import { droppedOn } from "../graph/dropped";
import { memo, useEffect, useMemo, useRef, useState, type DragEvent, type ReactNode } from "react";
import { aim, CROWD } from "../graph/aim";
import { NODE_HEIGHT, NODE_WIDTH, shapeOf, type Spot } from "../graph/layout";
import type { Usual } from "../run/usual";
import { Icon, type IconName } from "../ui/icon";
import { duration } from "../ui/time";
import { whyNoEdge, type BuildJob } from "./document";
import { isLaidOut, spotsOf, type Sight } from "./placing";

const ICONS: Readonly<Record<string, IconName>> = { run: "task", service: "service", gate: "gate", pipeline: "pipeline" };

export function iconOf(type: string): IconName {
  return ICONS[type] ?? "task";
}

export const DRAGGED = "application/x-titan-job";

interface Props {
  readonly jobs: readonly BuildJob[];
  readonly spots: Readonly<Record<string, Spot>>;
  readonly chosen: ReadonlySet<string>;
  readonly flawed: ReadonlySet<string>;
  readonly usual: Usual;
  readonly loads: number; // when it is another, all jobs are brought into sight
  readonly isMeant: boolean; // by the keys that delete
  readonly onChosen: (ids: ReadonlySet<string>) => void;
  readonly onMoved: (spots: Readonly<Record<string, Spot>>) => void;
  readonly onConnect: (parent: string, child: string) => void;
  readonly onDelete: (jobs: readonly string[], edges: readonly (readonly [string, string])[]) => void;
  readonly onDrop: (type: string, at: Spot) => void;
  readonly children: (sight: () => Sight) => ReactNode; // laid over it
}

type BuildNode = Node<{ job: BuildJob; isFlawed: boolean; usualMs: number | undefined }, "build">;

export function Canvas(props: Props) {
  const { jobs, spots, chosen, flawed, usual, loads, isMeant, onChosen, onMoved, onConnect, onDelete, onDrop } = props;
  const flow = useRef<ReactFlowInstance<BuildNode> | null>(null);
  const placed = useMemo(() => spotsOf(jobs, spots), [jobs, spots]);
  const wanted = useMemo<BuildNode[]>(
    () =>
      jobs.map((job) => ({
        id: job.id,
        type: "build",
        position: placed[job.id] ?? { x: 0, y: 0 },
        selected: chosen.has(job.id),
        width: NODE_WIDTH,
        height: NODE_HEIGHT,
        measured: { width: NODE_WIDTH, height: NODE_HEIGHT }, // else each update takes the handles away for a frame
        ariaLabel: flawed.has(job.id) ? `${job.id}, has a problem` : job.id,
        data: { job, isFlawed: flawed.has(job.id), usualMs: usual.get(job.id) },
      })),
    [jobs, placed, chosen, flawed, usual],
  );
  const box = useRef<HTMLDivElement>(null);
  const [isPart, setPart] = useState(false);
  function paletteBottom(): number {
    const palette = box.current?.querySelector<HTMLElement>(".palette");
    return palette == null ? 0 : palette.offsetTop + palette.offsetHeight;
  }
  // What is seen first can be read; the button shows the whole. The palette lies over the upper edge.
  const show = () => {
    const [instance, own, top] = [flow.current, box.current, paletteBottom()];
    if (instance === null || own === null) return;
    const first = wanted.length > CROWD ? (wanted[0]?.id ?? "") : "";
    const found = aim(wanted, { width: own.clientWidth, height: own.clientHeight - top }, first, "LR");
    void instance.setViewport({ ...found.viewport, y: found.viewport.y + top });
    setPart(found.isPart);
  };
  const isEmpty = jobs.length === 0;
  const laidOut = isLaidOut(jobs, spots) ? shapeOf(jobs) : ""; // by typing or by Tidy, never by a hand on the canvas
  useEffect(show, [loads]);
  useEffect(() => void (laidOut !== "" && show()), [laidOut]);
  const [nodes, setNodes] = useState(wanted);
  useEffect(() => setNodes(wanted), [wanted]);
  const [chosenEdges, setChosenEdges] = useState<ReadonlySet<string>>(new Set());
  const edges = useMemo<Edge[]>(
    () =>
      jobs.flatMap((job) =>
        job.parents
          .filter((parent) => jobs.some((each) => each.id === parent))
          .map((parent) => {
            const id = `${parent}>${job.id}`;
            return { id, source: parent, target: job.id, selected: chosenEdges.has(id) };
          }),
      ),
    [jobs, chosenEdges],
  );

  function change(changes: NodeChangeset<BuildNode>) {
    for (const each of changes.getByType("remove")) changes.remove(each);
    const next = changes.applyTo(nodes);
    setNodes(next);
    if (changes.getByType("select").length > 0) {
      onChosen(new Set(next.filter((node) => node.selected).map((node) => node.id)));
    }
  }
  function moved(dragged: readonly BuildNode[]) {
    const next: Record<string, Spot> = { ...placed };
    for (const node of dragged) next[node.id] = { x: Math.round(node.position.x), y: Math.round(node.position.y) };
    onMoved(next);
  }
  function dropped(event: DragEvent) {
    const type = event.dataTransfer.getData(DRAGGED);
    if (type === "" || flow.current === null) return;
    event.preventDefault();
    const at = flow.current.screenToFlowPosition({ x: event.clientX, y: event.clientY });
    onDrop(type, { x: Math.round(at.x - NODE_WIDTH / 2), y: Math.round(at.y - NODE_HEIGHT / 2) });
  }
  const [refusal, setRefusal] = useState("");
  useEffect(() => setRefusal(""), [jobs]);
  /** Without what the palette and the controls cover. */
  function sight(): Sight {
    const { x, y, zoom } = flow.current?.getViewport() ?? { x: 0, y: 0, zoom: 1 };
    const at = (left: number, top: number) => ({ x: (left - x) / zoom, y: (top - y) / zoom });
    return [at(56, paletteBottom() + 12), at((box.current?.clientWidth ?? 0) - 16, (box.current?.clientHeight ?? 0) - 16)];
  }
  return (
    <div className="build-canvas" ref={box} onDragOver={(event) => event.preventDefault()} onDrop={dropped} onPointerDownCapture={() => setRefusal("")}>
      <ReactFlow
        nodes={nodes}
        edges={edges}
        nodeTypes={NODE_TYPES}
        onInit={(instance) => ((flow.current = instance), show())}
        onNodesChange={change}
        onEdgesChange={(changes) => {
          const next = new Set(chosenEdges);
          for (const each of changes.getByType("select")) each.selected ? next.add(each.id) : next.delete(each.id);
          setChosenEdges(next);
        }}
        onNodeDragStop={(_, __, dragged) => moved(dragged)}
        onSelectionDragStop={(_, dragged) => moved(dragged)}
        onConnect={({ source, target }) => onConnect(source, target)}
        isValidConnection={({ source, target }) => whyNoEdge(jobs, source, target) === ""}
        onConnectEnd={(event, { fromHandle, toNode, isValid }) => {
          const other = droppedOn(event, { toNode });
          if (isValid || fromHandle === null || other === undefined) return;
          const [parent, child] = fromHandle.type === "source" ? [fromHandle.nodeId, other] : [other, fromHandle.nodeId];
          const why = whyNoEdge(jobs, parent, child);
          if (why === "") onConnect(parent, child); // let go on the box rather than on its handle
          else setRefusal(why);
        }}
        onNodeClick={(event, node) => event.shiftKey || event.ctrlKey || event.metaKey || onChosen(new Set([node.id]))}
        autoPanOnConnect={false}
        autoPanOnNodeDrag={false}
        aria-label="Pipeline graph"
        onDelete={({ nodes: gone, edges: cut }) =>
          onDelete(
            gone.map((node) => node.id),
            cut.map((edge) => [edge.source, edge.target] as const),
          )
        }
        deleteKeyCode={isMeant ? DELETE : null}
        multiSelectionKeyCode={["Shift", "Control", "Meta"]}
        selectionOnDrag
        panOnDrag={[1, 2]}
        panOnScroll
        selectionMode={SelectionMode.Partial}
        snapToGrid
        snapGrid={[8, 8]}
        connectionRadius={30}
        minZoom={0.1}
        proOptions={{ hideAttribution: true }}
      >
        <Background gap={24} />
        <Controls showInteractive={false} fitViewOptions={FIT} />
        {isPart && <MiniMap pannable zoomable style={MAP} />}
      </ReactFlow>
      {props.children(sight)}
      {refusal !== "" && (
        <p className="problem refusal" role="alert">
          {refusal}
        </p>
      )}
      {isEmpty && (
        <p className="build-hint">Drag a task here, or click it in the palette. To add a dependency, drag from the right side of one job to another.</p>
      )}
    </div>
  );
}

const BuildBox = memo(function BuildBox({ data, selected }: { data: BuildNode["data"]; selected?: boolean }) {
  const { job, isFlawed, usualMs } = data;
  const what = String(job.fields["file"] ?? job.fields["command"] ?? job.fields["approval_message"] ?? job.fields["pipeline"] ?? "");
  return (
    <div className={`node build type-${job.type}${selected ? " is-chosen" : ""}${isFlawed ? " is-flawed" : ""}`} title={what}>
      <Handle type="target" position={Position.Left} />
      <span className="sign" aria-hidden="true">
        <Icon name={iconOf(job.type)} />
      </span>
      <span className="label">
        {job.id}
        {what !== "" && <small>{what}</small>}
      </span>
      {usualMs !== undefined && <span className="usual">usually {duration(usualMs)}</span>}
      <Handle type="source" position={Position.Right} />
    </div>
  );
});

const DELETE = ["Delete", "Backspace"];
const NODE_TYPES = { build: BuildBox };
const FIT = { maxZoom: 1, padding: "5%" } as const;
const MAP = { width: 96, height: 64 };
