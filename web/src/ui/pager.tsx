// Shows a long list one page at a time.

import { useState, type ReactNode } from "react";

/** Return the rows of the current page, and the buttons that turn it. A new `filter` returns to the first page. */
export function usePager<T>(rows: readonly T[], size: number, noun: string, filter: string): readonly [readonly T[], ReactNode] {
  const [chosen, choose] = useState({ page: 0, filter });
  if (rows.length <= size) return [rows, null];
  const last = Math.ceil(rows.length / size) - 1;
  const page = chosen.filter === filter ? Math.min(chosen.page, last) : 0;
  const shown = rows.slice(page * size, (page + 1) * size);
  const buttons = (
    <nav className="filters" aria-label={`Pages of ${noun}`}>
      <button type="button" disabled={page === 0} onClick={() => choose({ page: page - 1, filter })}>
        Previous
      </button>
      <button type="button" disabled={page === last} onClick={() => choose({ page: page + 1, filter })}>
        Next
      </button>
      <span>
        {page * size + 1} to {page * size + shown.length} of {rows.length}
      </span>
    </nav>
  );
  return [shown, buttons];
}
