// The constructor's toolbar and palette.

import { Allowed } from "../ui/allowed";
import { Icon, type IconName } from "../ui/icon";
import { DRAGGED, iconOf } from "./canvas";
import type { Way } from "./align";
import type { DraftState } from "./use-draft";

const NAMES: Readonly<Record<string, string>> = { run: "Task", service: "Service", gate: "Gate", pipeline: "Sub-pipeline" };
const DRAFT_WORDS: Readonly<Record<DraftState, string>> = {
  new: "nothing to save yet",
  loading: "loading…",
  unsaved: "saving…",
  saving: "saving…",
  saved: "draft saved",
  conflict: "changed elsewhere",
  "too large": "too large to save as a draft",
  failed: "not saved",
};

export function Palette({ types, onAdd }: { readonly types: readonly string[]; readonly onAdd: (type: string) => void }) {
  return (
    <div className="palette" role="toolbar" aria-label="Add" >
      {types.map((type) => (
        <button
          key={type}
          type="button"
          draggable
          onDragStart={(event) => event.dataTransfer.setData(DRAGGED, type)}
          onClick={() => onAdd(type)}
          title={`${NAMES[type] ?? type}: drag onto the canvas, or click to add after the selected job`}
        >
          <Icon name={iconOf(type)} /> {NAMES[type] ?? type}
        </button>
      ))}
    </div>
  );
}

export function Help() {
  return (
    <dl className="build-help">
      <dt>Add</dt>
      <dd>Click or drag a task. It is added after the selected job.</dd>
      <dt>Connect</dt>
      <dd>Drag from the right side of a job to the job that depends on it.</dd>
      <dt>Write</dt>
      <dd>The YAML and the graph stay in sync. Press Ctrl+Space for completions.</dd>
    </dl>
  );
}

interface Props {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly draftState: DraftState;
  readonly chosen: number;
  readonly canUndo: boolean;
  readonly canRedo: boolean;
  readonly flaws: number | null;
  readonly isBusy: boolean;
  readonly onUndo: () => void;
  readonly onRedo: () => void;
  readonly onDuplicate: () => void;
  readonly onDelete: () => void;
  readonly onAlign: (way: Way) => void;
  readonly onTidy: () => void;
  readonly onLoad: () => void;
  readonly onSave: () => void;
  readonly onRun: () => void;
}

const WAYS: readonly (readonly [Way & IconName, string])[] = [
  ["left", "Align left"],
  ["top", "Align top"],
  ["row", "Distribute in a row"],
  ["column", "Distribute in a column"],
];

export function Toolbar(props: Props) {
  return (
    <header className="build-bar">
      <h1>{props.name}</h1>
      <small role="status">{DRAFT_WORDS[props.draftState]}</small>
      <span className="spacer" />
      <div className="group" role="toolbar" aria-label="Edit">
        <button type="button" disabled={!props.canUndo} onClick={props.onUndo} title="Undo (Ctrl+Z)" aria-label="Undo">
          <Icon name="undo" />
        </button>
        <button type="button" disabled={!props.canRedo} onClick={props.onRedo} title="Redo (Ctrl+Shift+Z)" aria-label="Redo">
          <Icon name="redo" />
        </button>
        <button type="button" disabled={props.chosen === 0} onClick={props.onDuplicate} title="Duplicate (Ctrl+D)" aria-label="Duplicate">
          <Icon name="copy" />
        </button>
        <button type="button" disabled={props.chosen === 0} onClick={props.onDelete} title="Delete (Del)" aria-label="Delete">
          <Icon name="remove" />
        </button>
      </div>
      <div className="group" role="toolbar" aria-label="Arrange">
        {WAYS.map(([way, words]) => (
          <button key={way} type="button" disabled={props.chosen < 2} onClick={() => props.onAlign(way)} title={words} aria-label={words}>
            <Icon name={way} />
          </button>
        ))}
        <button type="button" onClick={props.onTidy} title="Arrange all jobs automatically">
          Auto layout
        </button>
      </div>
      <button type="button" onClick={props.onLoad}>
        Open…
      </button>
      <Allowed to="submit" thing={{ kind: "submit", name: props.name, labels: props.labels }}>
        <button type="button" disabled={props.isBusy || props.flaws !== 0} onClick={props.onSave} title="Save as a new version of the pipeline">
          Save
        </button>
        <button
          type="button"
          className="primary"
          disabled={props.isBusy || props.flaws === null || props.flaws > 0}
          onClick={props.onRun}
          title={props.flaws ? "Fix the problems first" : "Run this pipeline"}
        >
          Run
        </button>
      </Allowed>
    </header>
  );
}
