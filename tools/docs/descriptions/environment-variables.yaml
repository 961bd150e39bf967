CLI and SDK:
  TITAN_MASTERS: Comma-separated hosts, with ports unless those are 9090. One live master is enough. Defaults to the cluster of your last login, or `127.0.0.1`.
  TITAN_HOST: Master host, if `TITAN_MASTERS` is unset.
  TITAN_PORT: Master port, if `TITAN_MASTERS` is unset.
  TITAN_CLUSTER_OWNER: Comma-separated Unix users whose [local clusters](../security/model.md#local-clusters) may be used. Also applies to workers and masters.
  TITAN_NAMESPACE: Namespace to work in. Defaults to `default`. Has no effect on a worker.
  TITAN_SILENCE: Comma-separated codes of [warnings](warnings.md) to hide.
  TITAN_CREDENTIALS: Directory of credentials to use instead of those from `titan login`.
  TITAN_DEBUG: Set to `1` to print tracebacks with CLI errors.
  TITAN_MCP_KEY: Bearer token that `titan mcp` requires from HTTP clients.
  TITAN_WEBHOOK_SECRET: Signing secret of a webhook pool, for `titan pools set`.
  NO_COLOR: Disables colored output.
  FORCE_COLOR: Enables colored output outside a terminal.
  XDG_CONFIG_HOME: Base directory for logins and user services. Defaults to `~/.config`.
  XDG_STATE_HOME: Base directory for recovery keys and the host keys of SFTP servers. Defaults to `~/.local/state`.
  XDG_DATA_HOME: Base directory for the data of `titan install --user`. Defaults to `~/.local/share`.
Masters and workers:
  TITAN_OPTIONS: More options for a systemd service, in its settings file such as `/etc/default/titan-node`.
  TITAN_TOKEN: Join token. Unlike `--token`, it does not appear in the process list.
  TITAN_RUN_AS: Default of `--run-as` for a worker that root starts, except on a local cluster.
  TITAN_LOG: Log level, one of `debug`, `info` (default), `warning` and `error`.
  TITAN_LOG_FORMAT: Log format, `lines` (default) or `json`.
  TITAN_RTT_BUDGET_MS: Default of `--rtt-budget` in milliseconds, which sets the [election timeout](../operate/scaling.md#election-timeout).
  TITAN_STEP_PREVIEWS: Set to `0` in a job to record no [previews](../agents/durable-execution.md#previews) of its steps.
OpenTelemetry export on masters:
  OTEL_EXPORTER_OTLP_: The standard settings `ENDPOINT`, `HEADERS`, `CERTIFICATE`, `CLIENT_CERTIFICATE`, `CLIENT_KEY`, `COMPRESSION` (`gzip`) and `PROTOCOL` (only `http/protobuf`). Their `TRACES_` variants take precedence. `ENDPOINT` enables tracing and gets `/v1/traces` appended; `TRACES_ENDPOINT` is used as is.
  OTEL_SERVICE_NAME: Service name. Defaults to `titan`.
  OTEL_RESOURCE_ATTRIBUTES: Resource attributes, as `a=1,b=2`.
  OTEL_TRACES_SAMPLER: Sampler for traces that Titan starts, such as `traceidratio`. Defaults to `always_on`.
  OTEL_TRACES_SAMPLER_ARG: Sampling ratio, from 0 to 1.
  OTEL_TRACES_EXPORTER: A list that includes `otlp` (default), or `none` to disable tracing.
  OTEL_SDK_DISABLED: Set to `true` to disable tracing.
Set for jobs:
  TITAN_RUN_ID: ID of the run.
  TITAN_RUN_DATE: The date that the run is for, such as `2026-12-01`. Unset if it has none.
  TITAN_RUN_INTERVAL_START: The previous scheduled time, such as `2026-11-30T00:30:00+01:00`.
  TITAN_RUN_DATES: With `merge_dates`, all dates that the run is for, separated by commas.
  TITAN_RUN_INTERVAL_END: The run's own scheduled time.
  TITAN_JOB_ID: ID of the job.
  TITAN_IS_SERVICE: Is `1` in a service, so that the SDK [replays nothing](services.md#calls-from-a-service) there.
  TITAN_ATTEMPT: ID of the attempt, unique in the cluster.
  TITAN_ATTEMPT_NUMBER: Starts at 1. Lost and retracted attempts count, so this is not a retry count.
  TITAN_FENCE: Fencing token that increases with each attempt, so external systems can reject older ones.
  TITAN_PARAM_: Run parameters. Characters that a shell cannot read become `_`, so `run-date` is `TITAN_PARAM_run_date`.
  TITAN_OUTPUT: File to write the job's output to.
  TITAN_VOLUME_: The absolute path of each [volume](../workflows/volumes.md), by its upper-case name.
  TITAN_CHECKPOINT_DIR: Directory that is restored for the job's next attempt.
  TITAN_COMMAND: In a reconstruction or checkout, a script that runs the job's command.
  TITAN_EXEC: Marks the processes of an exec session.
  TITAN_ITEM: The `foreach` element, as JSON.
  TITAN_ITEM_TEXT: The `foreach` element, with strings unquoted.
  TITAN_ITEM_INDEX: Position of the element, from 0.
  TITAN_BIND_HOST: Address that a service must listen on, so that other machines reach it.
  TITAN_PORT: Port that a service must listen on. With `publish`, it is also in `PORT`, unless the service's `env` sets that.
  TITAN_HOSTS: Comma-separated hosts of a [multi-node job](../workflows/multi-node.md), in order of rank. Such a job also gets `MASTER_ADDR`, `MASTER_PORT`, `NODE_RANK` and `NNODES`.
  TITAN_SERVICE_: The [stable address](../workflows/service-discovery.md) (`host:port`) of each service in `depends_on` or `uses`, by its upper-case ID.
  TITAN_MASTERS: Master addresses, so the CLI and SDK work inside a job.
  TITAN_NAMESPACE: Namespace of the run, unless it is `default`.
  TITAN_WORKER_ID: ID of the worker.
  TITAN_WORKER_DIR: Data directory of the worker.
  TITAN_CAPABILITIES: Comma-separated capabilities of the worker.
  TITAN_SHARED: Shared directory, if the worker has one.
  TITAN_BASE_PYTHON: Interpreter underneath the job's private Python environment.
  TITAN_ONLY_DECLARED: Set for jobs with an `environment`, whose code cannot import Titan's dependencies undeclared.
  TITAN_LEND: Set to `0` in a job's `env` to keep its slot while it waits.
  TITAN_JOB_TOKEN: Token that authenticates the job in a secure cluster.
  TITAN_JOB_KEY: Key that admits the job to a local cluster, if it may run as another user than the owner.
  TITAN_ROOTS: CA certificates of the cluster, in PEM format.
  TRACEPARENT: W3C trace context of the attempt, if the run is traced.
Internal:
  TITAN_EXPORTED: Names the variables that the `setup` of a Slurm pool exported.
  TITAN_VALUE_: Expression values passed to a shell command.
  TITAN_EACH_: Job array values passed to a shell command.
  TITAN_CALL_BUNDLE: Digest of a function process's project.
  TITAN_CALL_FOLDER: Directory of that project.
  TITAN_CALL_PACKAGES: The packages that `titan run` gave a script, for its calls.
  TITAN_CALL_PROGRAM: Identifies the program whose calls a function process serves.
  TITAN_PROCESS_GROUP: Lets the joblib loops of one program share processes.
  TITAN_FOLDER_NUMBER: Gives calls a new copy of the project after a download was undone.
  TITAN_CALL_LOADED_NS: When a function process finished its imports and setup.
  TITAN_CALL_STARTED_NS: When its current call started.
  TITAN_CALL_GIVEN: File that lists the paths of its project.
  TITAN_CALL_SECRET_COUNT: Number of a job's variables that hold secrets.
  TITAN_SEALED: Names the sealed variables and files of a job that has credentials in them.
  TITAN_CALL_LOGS: Location of the result files of a function process.
  TITAN_CALL_SOCKET: Where a function process in a sandbox or container reaches its worker.
  TITAN_PROCESS_TAG: Tells a worker without `/proc` which job a process belongs to.
  TITAN_CALLER_PYTHON: The Python version of a call's caller, if it differs from the worker's.
  TITAN_CALLS_PER_PROCESS: Tells a function process how many calls it makes at the same time.
  TITAN_CALL_SEPARATOR: Separates the logs of calls in a function process with secrets or sealed credentials.
  TITAN_IMPORTING: Prevents submissions while a function's module is imported.
  TITAN_PADDING: Reserves space for a job's environment in a warm interpreter.
  TITAN_TEST_NO_FAST_PATHS: Turns off the fast paths of a master or worker in Titan's own tests.
  TITAN_TEST_STUBS: Directory of the stubs that the master of a test cluster applies.
