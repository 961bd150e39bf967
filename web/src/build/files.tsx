// The files that travel with the pipeline: taken from this computer or written here.

import { lazy, Suspense, useRef, useState } from "react";
import { namesIn, type FileSet } from "./origin";

const TextEditor = lazy(() => import("./editor"));
const FILES_BYTES_MAX = 12 * 1024 * 1024; // one request carries them all; more is a project for the SDK

const NAMES_SHOWN = 1000;

export function Files({ all, onChange: onAll }: { readonly all: FileSet; readonly onChange: (next: FileSet) => void }) {
  const { files, binary } = all;
  const onChange = (next: Partial<FileSet>) => onAll({ ...all, ...next });
  const picker = useRef<HTMLInputElement>(null);
  const [open, setOpen] = useState("");
  const [problem, setProblem] = useState("");

  async function take(picked: FileList | null) {
    setProblem("");
    const texts = { ...files };
    const bytes = { ...binary };
    for (const file of picked ?? []) {
      const path = (file.webkitRelativePath || file.name).replaceAll("\\", "/");
      const content = new Uint8Array(await file.arrayBuffer());
      delete texts[path];
      delete bytes[path];
      try {
        texts[path] = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(content);
      } catch {
        bytes[path] = base64(content);
      }
    }
    const size = [...Object.values(texts), ...Object.values(bytes)].reduce((sum, each) => sum + each.length, 0);
    if (size > FILES_BYTES_MAX) setProblem("These files are too large for the editor. Deploy the project with `titan deploy` or the SDK.");
    else onChange({ files: texts, binary: bytes });
  }
  function create() {
    const path = window.prompt("Path of the new file", "job.py")?.trim() ?? "";
    if (path === "" || namesIn(all).includes(path)) return;
    onChange({ files: { ...files, [path]: "" }, binary });
    setOpen(path);
  }
  function remove(path: string) {
    const { [path]: _text, ...texts } = files;
    const { [path]: _bytes, ...bytes } = binary;
    onChange({ files: texts, binary: bytes, left_out: all.left_out.filter((name) => name !== path) });
    if (open === path) setOpen("");
  }
  const names = namesIn({ ...all, left_out: all.left_out.slice(0, NAMES_SHOWN) });
  return (
    <div className="files" onDragOver={(event) => event.preventDefault()} onDrop={(event) => (event.preventDefault(), void take(event.dataTransfer.files))}>
      <div className="actions">
        <button type="button" onClick={() => picker.current?.click()}>
          Upload…
        </button>
        <button type="button" onClick={create}>
          New file
        </button>
        <input ref={picker} type="file" multiple hidden aria-label="Files to upload" onChange={(event) => void take(event.target.files)} />
      </div>
      {problem !== "" && <p className="problem">{problem}</p>}
      {names.length === 0 && <p className="empty">No files. Add any scripts or data that your jobs need.</p>}
      <ul>
        {names.map((path) => (
          <li key={path} className={path === open ? "is-open" : ""}>
            <button type="button" className="quiet" disabled={!(path in files)} onClick={() => setOpen(path === open ? "" : path)}>
              {path}
            </button>
            <small>{path in binary ? "binary" : path in files ? `${files[path]?.length ?? 0} characters` : "not loaded; kept unchanged"}</small>
            <button type="button" className="quiet" aria-label={`Remove ${path}`} onClick={() => remove(path)}>
              ✕
            </button>
          </li>
        ))}
      </ul>
      {open in files && (
        <Suspense fallback={<p className="empty">…</p>}>
          <TextEditor
            key={open}
            label={open}
            language={open.endsWith(".py") ? "python" : "text"}
            text={files[open] ?? ""}
            flaws={[]}
            onText={(text) => onChange({ files: { ...files, [open]: text }, binary })}
          />
        </Suspense>
      )}
    </div>
  );
}

function base64(bytes: Uint8Array): string {
  let text = "";
  for (let at = 0; at < bytes.length; at += 0x8000) text += String.fromCharCode(...bytes.subarray(at, at + 0x8000));
  return btoa(text);
}
