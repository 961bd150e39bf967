// The text of the pipeline in CodeMirror, in a chunk of its own. The parent owns the text: what is typed is told
// at once, and what comes from the graph replaces only the lines that differ, so that the cursor stays.

import { acceptCompletion, autocompletion, type CompletionContext } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap, indentWithTab } from "@codemirror/commands";
import { python } from "@codemirror/lang-python";
import { yaml } from "@codemirror/lang-yaml";
import { bracketMatching, HighlightStyle, indentOnInput, syntaxHighlighting } from "@codemirror/language";
import { lintGutter, setDiagnostics, type Diagnostic } from "@codemirror/lint";
import { Annotation, EditorState } from "@codemirror/state";
import { Decoration, EditorView, highlightActiveLine, keymap, lineNumbers, MatchDecorator, ViewPlugin, type ViewUpdate } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useEffect, useRef } from "react";
import { completionsAt, type Names } from "./completion";
import type { Flaw } from "./document";
import { difference, normalized, withLineEnds } from "../ui/line-ends";

interface Props {
  readonly label: string;
  readonly language: "yaml" | "python" | "text";
  readonly text: string;
  readonly flaws: readonly Flaw[];
  readonly names?: Names; // of a pipeline, to be completed
  readonly onText: ((text: string) => void) | null; // null: for reading only
}

const LOOK = EditorView.theme({
  "&": { height: "100%", fontSize: "12.5px", background: "var(--ground)", color: "var(--text)" },
  ".cm-content": { fontFamily: "var(--mono)", caretColor: "var(--text)" },
  ".cm-cursor": { borderLeftColor: "var(--text)" },
  ".cm-gutters": { background: "var(--ground)", color: "var(--soft)", border: "0" },
  ".cm-activeLine": { background: "color-mix(in srgb, var(--raised) 60%, transparent)" },
  ".cm-selectionBackground, &.cm-focused .cm-selectionBackground": {
    background: "color-mix(in srgb, var(--link) 28%, transparent) !important",
  },
  ".cm-expression, .cm-expression *": { color: "var(--accent)" },
  ".cm-tooltip": { background: "var(--surface)", border: "1px solid var(--line)", color: "var(--text)" },
  ".cm-tooltip-autocomplete ul li[aria-selected]": { background: "var(--link)", color: "var(--surface)" },
  "&.cm-focused": { outline: "2px solid var(--focus)", outlineOffset: "-2px" },
});
const COLOURS = HighlightStyle.define([
  { tag: [tags.propertyName, tags.definition(tags.propertyName)], color: "var(--link)" },
  { tag: [tags.string, tags.special(tags.string)], color: "var(--s-completed)" },
  { tag: [tags.number, tags.bool, tags.null], color: "var(--s-waiting)" },
  { tag: tags.comment, color: "var(--soft)", fontStyle: "italic" },
  { tag: [tags.keyword, tags.operator], color: "var(--s-cancelled)" },
]);

const MATCHES = new MatchDecorator({ regexp: /(?<!\$)\$\{\{[^\n]*?\}\}/g, decoration: Decoration.mark({ class: "cm-expression" }) });
/** Values that are filled in when a job starts stand out from the text around them. */
const EXPRESSIONS = ViewPlugin.define(
  (view) => ({
    marks: MATCHES.createDeco(view),
    update(update: ViewUpdate) {
      this.marks = MATCHES.updateDeco(update, this.marks);
    },
  }),
  { decorations: (plugin) => plugin.marks },
);

export default function TextEditor({ label, language, text, flaws, names, onText }: Props) {
  const place = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | null>(null);
  const told = useRef(onText);
  told.current = onText && ((typed) => onText(withLineEnds(text, typed)));
  const known = useRef(names);
  known.current = names;

  useEffect(() => {
    if (place.current === null) return;
    const made = new EditorView({
      parent: place.current,
      state: EditorState.create({
        doc: text,
        extensions: [
          lineNumbers(),
          history(),
          bracketMatching(),
          indentOnInput(),
          highlightActiveLine(),
          lintGutter(),
          language === "yaml" ? EXPRESSIONS : [],
          autocompletion({ icons: false, override: [(context) => completed(context, known.current)] }),
          LOOK,
          syntaxHighlighting(COLOURS),
          language === "yaml" ? yaml() : language === "python" ? python() : [],
          EditorView.lineWrapping,
          EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
          EditorState.readOnly.of(onText === null),
          keymap.of([...defaultKeymap, ...historyKeymap, { key: "Tab", run: acceptCompletion }, indentWithTab]),
          EditorView.updateListener.of((update) => {
            const isTyped = update.docChanged && update.transactions.some((each) => each.annotation(FromOutside) !== true);
            if (isTyped) told.current?.(update.state.doc.toString());
          }),
        ],
      }),
    });
    view.current = made;
    return () => made.destroy();
  }, [label, language, onText === null]);

  useEffect(() => {
    const editor = view.current;
    if (editor === null) return;
    const old = editor.state.doc.toString();
    if (old === normalized(text)) return;
    editor.dispatch({ changes: difference(old, normalized(text)), annotations: FromOutside.of(true) });
  }, [text]);

  useEffect(() => {
    const editor = view.current;
    if (editor === null) return;
    const { doc } = editor.state;
    const shown: Diagnostic[] = flaws
      .filter((flaw) => flaw.line > 0)
      .map((flaw) => {
        const line = doc.line(Math.min(flaw.line, doc.lines));
        const from = Math.min(line.to, line.from + Math.max(0, flaw.column - 1));
        return { from, to: Math.max(from, line.to), severity: "error", message: [flaw.field, flaw.message].filter(Boolean).join(": ") };
      });
    editor.dispatch(setDiagnostics(editor.state, shown.sort((a, b) => a.from - b.from)));
  }, [flaws, text]);

  return <div className="text-editor" ref={place} />;
}

/** Unasked only within a word, and not once it is whole: Enter must stay a new line. */
function completed({ state, pos, explicit }: CompletionContext, names: Names | undefined) {
  if (names === undefined) return null;
  const found = completionsAt(state.sliceDoc(0, pos), names);
  const word = state.sliceDoc(found.from, pos);
  return explicit || (word !== "" && !found.options.some((option) => (option.apply ?? option.label) === word)) ? found : null;
}

const FromOutside = Annotation.define<boolean>();
