// The text of a log's line with its colours, links and hits.

import { memo } from "react";
import { spansOf } from "./text";

export const LineText = memo(function LineText({ text, wanted }: { readonly text: string; readonly wanted: RegExp | null }) {
  const spans = spansOf(text, wanted);
  if (spans.length === 0) return <br />; // so that it is copied as an empty line
  return spans.map(({ text, classes, href, isHit }, at) => {
    const inner = isHit ? <mark>{text}</mark> : text;
    return href === "" ? (
      <span key={at} className={classes || undefined}>
        {inner}
      </span>
    ) : (
      <a key={at} className={classes || undefined} href={href} title={href} target="_blank" rel="noopener noreferrer">
        {inner}
      </a>
    );
  });
});
