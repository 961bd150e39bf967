// A button that puts text on the clipboard and says so.

import { useEffect, useState } from "react";

export function CopyButton({ label, text }: { readonly label: string; readonly text: () => string }) {
  const [answer, setAnswer] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setAnswer(""), 1500);
    return () => clearTimeout(timer);
  }, [answer]);
  return (
    <button type="button" className="quiet" aria-live="polite" onClick={() => copy(text()).then(() => setAnswer("Copied"), () => setAnswer("Copy failed"))}>
      {answer || label}
    </button>
  );
}

async function copy(text: string): Promise<void> {
  if (isSecureContext) return navigator.clipboard.writeText(text);
  // Over plain HTTP there is only the old way.
  const fill = (event: ClipboardEvent) => (event.clipboardData?.setData("text/plain", text), event.preventDefault());
  document.addEventListener("copy", fill);
  const isDone = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!isDone) throw new Error("the browser denied clipboard access");
}
