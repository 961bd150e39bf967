Query parameters:
  action: Filter by action.
  after: Cursor from `next` of the previous page.
  search: Only names that contain this text, in upper or lower case.
  after_ms: Start of the time range.
  at: Graph revision to return.
  attempt: Attempt to read. Defaults to the latest.
  back_ms: Length of the time range.
  base: Run to compare with. Defaults to the last successful one.
  before: Cursor from `next` of the previous page.
  bounded: End a page at the byte limit, even if it has fewer rows than `limit`.
  by: Parameter whose values are the columns; for usage, what to group by.
  channel: Filter by notification channel.
  cluster: Include cluster changes.
  consistent: Make the read linearizable.
  count: Number of upcoming times.
  cron: Cron expression.
  facts: Include events.
  fold: Return one row per fan-out, with item counts.
  follow: Keep streaming new output.
  grep: Return only matching lines.
  keys: Include key-value changes.
  kind: Filter by object type.
  label: Filter by `key` or `key=value`. Repeat to require several.
  length: Return only this many bytes from the start.
  limit: Maximum number of items. A list treats a value below 1 as 1, and not as unlimited.
  listen: Address at which Caddy listens.
  marks: Keep the marks that distinguish stderr from stdout.
  name: Filter by pipeline name.
  object: Filter by object name.
  offset: Position to start from.
  origin: "`manual`, `schedule`, `backfill`, `trigger`, `parent`, `task` or `rerun`, optionally followed by `:NAME`; or `detached` or `not-detached`."
  only: Restrict the result to this namespace; may be repeated.
  owner: Filter by owner.
  param: Filter by parameter, as `name` or `name=value`. Repeat to require several.
  path: Path of the artifact.
  worker: Filter by worker id or name.
  pipeline: Filter by pipeline.
  prefix: Filter by key prefix.
  reason: Filter by failure reason.
  route: "`SERVICE[@[HOST][/PATH]]`. Repeat for several; the first match wins."
  run: ID of the run to report on.
  runs: Include run changes.
  schedule: Schedule whose times are the columns.
  schedules: Include schedule and trigger changes.
  service: Filter by service name. Repeat for several.
  since: Log index to resume from.
  since_ms: Start of the time range.
  start: First batch of items to return.
  state: Filter by state.
  tag: Filter by a `key=value` that is a label or a parameter. Repeat to require several.
  tail_bytes: Return only this many bytes from the end.
  text: Text to search for.
  timezone: IANA time zone.
  to: Destination of the backups, or of the redirect after sign-in.
  date: The date that a run is for, as `2026-01-31`. A filter also takes ranges and lists, as `2026-01-01..2026-01-07,2026-01-31`.
  until: Last date, as `2026-01-31`.
  until_ms: End of the time range.
  version: Version of the saved pipeline.
  wait: Seconds to wait for the [result of a deployed task](../run/http-tasks.md).
  who: Filter by user.
  whole: Include an overview of active runs, workers and the last minute.
  word: Search term.
  workers: Include worker changes.
