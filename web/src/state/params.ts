// What a page keeps in its address, so that a link and Back show the same.

import { useEffect, useMemo, useState } from "react";
import { navigate, useSearch } from "wouter/use-browser-location"; // the router's own hook decodes once too often

export function useParams(): URLSearchParams {
  const search = useSearch();
  return useMemo(() => new URLSearchParams(search), [search]);
}

/** Change some parameters without a new entry in the history; "" removes one. */
export function setParams(changes: Readonly<Record<string, string>>): void {
  const url = new URL(window.location.href);
  for (const [name, value] of Object.entries(changes)) {
    if (value === "") url.searchParams.delete(name);
    else url.searchParams.set(name, value);
  }
  navigate(url, { replace: true });
}

/** As `useState`, in the address. */
export function useParam(name: string): readonly [string, (value: string) => void] {
  return [useParams().get(name) ?? "", (value) => setParams({ [name]: value })];
}

const TYPING_MS = 150;

/** The text once typing has paused. */
export function useDebounced(text: string): string {
  const [settled, setSettled] = useState(text);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), TYPING_MS);
    return () => clearTimeout(timer);
  }, [text]);
  return settled;
}
