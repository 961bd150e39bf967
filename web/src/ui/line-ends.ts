// Text areas and the code editor turn every line end into "\n". An edit must leave the other lines as they were.

export function normalized(text: string): string {
  return text.replace(/\r\n?/g, "\n");
}

/** The smallest single replacement that turns `old` into `now`. */
export function difference(old: string, now: string): { from: number; to: number; insert: string } {
  let start = 0;
  while (start < old.length && start < now.length && old[start] === now[start]) start += 1;
  let end = 0;
  while (end < old.length - start && end < now.length - start && old.at(-1 - end) === now.at(-1 - end)) end += 1;
  return { from: start, to: old.length - end, insert: now.slice(start, now.length - end) };
}

/** Apply an edit of the normalized text to the original. New lines end like its first line. */
export function withLineEnds(original: string, edited: string): string {
  if (!original.includes("\r")) return edited;
  const units = original.match(/\r\n|[^]/g) ?? [];
  const { from, to, insert } = difference(normalized(original), edited);
  const lineEnd = /\r\n?|\n/.exec(original)?.[0] ?? "\n";
  return units.slice(0, from).join("") + insert.replaceAll("\n", lineEnd) + units.slice(to).join("");
}
