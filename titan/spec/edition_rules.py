"""Every difference between editions, each with a name. The manual's tables are generated from these.

Code asks `Rule.NAME.applies(edition)` and never compares edition numbers. A released rule never changes,
because the state machine replays old logs with some of them.
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

Topic = Literal["Pipelines", "Calls", "Steps", "Agents"]


class EditionRule(NamedTuple):
    """A behavior that begins with the edition `since`. The three texts are a row of Markdown."""

    since: int
    topic: Topic
    case: str
    now: str
    before: str

    def applies(self, edition: int) -> bool:
        """Tell whether a job or program of this edition has the behavior `now`."""
        return edition >= self.since


class Rule:
    """The rules, by topic and then by edition."""

    # Pipelines, edition 2.
    STRICT_SHELL: Final = EditionRule(
        2,
        "Pipelines",
        case="A line, pipe stage, substitution or arithmetic of a `command` or health check fails",
        now="The job fails, as with `bash -eo pipefail`",
        before="bash continues. `shell: strict` stops at a line or pipe stage",
    )
    BASH_IN_IMAGES: Final = EditionRule(
        2,
        "Pipelines",
        case="The shell in a container",
        now="bash if the image has it, otherwise `sh`",
        before="`sh`",
    )
    RETRIES_ON_REQUEST: Final = EditionRule(
        2,
        "Pipelines",
        case="The default of `retries` in a pipeline file",
        now="0, but a failed image pull or download is retried 3 times",
        before="3",
    )
    FITTED_BACKOFF_CAP: Final = EditionRule(
        2,
        "Pipelines",
        case="The default of `retry_backoff_cap`",
        now="60 seconds, or `retry_backoff` if that is longer",
        before="60 seconds",
    )
    REFUSE_UNUSED_SETTINGS: Final = EditionRule(
        2,
        "Pipelines",
        case="A gate field, an expression or an option of `titan run` would have no effect",
        now="It is refused",
        before="It gets a warning",
    )
    WHOLE_JOB_MEMORY: Final = EditionRule(
        2,
        "Pipelines",
        case="A memory limit without a cgroup",
        now="It applies to the whole job",
        before="It applies to each process",
    )
    CHILD_OUT_OF_MEMORY: Final = EditionRule(
        2,
        "Pipelines",
        case="A child process is killed at the memory limit",
        now="The attempt fails",
        before="The exit code decides, and the log reports the kill",
    )
    DECLARED_IMPORTS: Final = EditionRule(
        2,
        "Pipelines",
        case="Code in an `environment` imports a dependency of Titan without declaring it",
        now="The import fails",
        before="It gets the worker's copy",
    )
    BUILD_SCRIPT_VARIABLES: Final = EditionRule(
        2,
        "Pipelines",
        case="The project's build script names a variable of the job's `env`",
        now="The build gets it",
        before="The build gets only compiler and installer variables",
    )
    VERSION_NEEDS_GIT: Final = EditionRule(
        2,
        "Pipelines",
        case="The project's version comes from Git, and the worker has no `git`",
        now="The job fails",
        before="The build goes ahead",
    )
    GIT_CHECKS: Final = EditionRule(
        2,
        "Pipelines",
        case="A Git command that checks the project finds no repository, but the job exits with 0",
        now="The job fails",
        before="The job completes, and its reason notes it",
    )
    NO_BACKGROUND_PROCESSES: Final = EditionRule(
        2,
        "Pipelines",
        case="A `setup`, or a job with `artifacts.out`, leaves a background process",
        now="The job fails",
        before="The job runs, its reason notes it, and it is not cached",
    )
    REMOVAL_CONFLICTS: Final = EditionRule(
        2,
        "Pipelines",
        case="One job wrote a file that a parallel job has removed",
        now="A job that takes both fails, unless both have removed files from that folder",
        before="It gets the file",
    )
    APPEND_CONFLICTS: Final = EditionRule(
        2,
        "Pipelines",
        case="Parallel jobs create equal files with `>>`, or append the same content to a file that "
        "their code does not name",
        now="A job that takes them fails",
        before="It gets one",
    )
    RANK_CONFLICTS: Final = EditionRule(
        2,
        "Pipelines",
        case="Ranks wrote different artifacts to one path",
        now="A job that takes it fails",
        before="It gets the lowest rank's version",
    )
    DATED_CACHE_KEYS: Final = EditionRule(
        2,
        "Pipelines",
        case="A scheduled pipeline that names no date caches code that Titan cannot read",
        now="The date is part of the cache key",
        before="Other dates reuse the result",
    )
    REPEATED_DATES: Final = EditionRule(
        2,
        "Pipelines",
        case="A backfill or rerun repeats a date that the pipeline does not name",
        now="It counts as a [repeated date](../workflows/caching.md#repeated-dates)",
        before="Cached results are reused",
    )
    MOVED_ITEMS: Final = EditionRule(
        2,
        "Pipelines",
        case="A cached item of a fan-out that runs project code moves to another index",
        now="Its result is reused, unless the code names the index",
        before="It runs again",
    )
    STRICT_DEPLOYS: Final = EditionRule(
        2,
        "Pipelines",
        case="A deploy has jobs that no service depends on, or a new replica exits early",
        now="It waits for all jobs, and any failure or exit fails it",
        before="It waits for `--timeout` and allows five restarts. If an unrelated job fails, the "
        "deploy exits with 1 but keeps its services",
    )
    OWNED_SERVICES: Final = EditionRule(
        2,
        "Pipelines",
        case="A deploy has a service that another pipeline has deployed",
        now="It is refused",
        before="It takes the service over",
    )
    REMOTE_SERVICES: Final = EditionRule(
        2,
        "Pipelines",
        case="The direct address of a service, and the published port of its container",
        now="They use the worker's detected address, which other machines can reach",
        before="They stay on loopback, unless the worker was given an address",
    )

    # Pipelines, edition 3.
    REPEATABLE_SETUP: Final = EditionRule(
        3,
        "Pipelines",
        case="A `setup` fails when Titan runs it again. Its first run installed files outside the "
        "job's folder, or created the path at which it fails",
        now="The job fails",
        before="The first installation counts if all its files are unchanged, except with `--no-cache`",
    )
    DECLARED_CACHE_KEYS: Final = EditionRule(
        3,
        "Pipelines",
        case="The date, the index of an item and the parameters in a cache key",
        now="The job's [declaration](cache.md#dates-and-indexes) decides",
        before="A search of its command and project decides",
    )
    DECLARED_TOOL_FILES: Final = EditionRule(
        3,
        "Pipelines",
        case="A job with `cache.files` runs a build tool such as `make` or `npm`",
        now="Its Makefile or `package.json` counts only if the list or the command has it",
        before="The name of the tool adds such files",
    )
    PLAIN_CONDITIONS: Final = EditionRule(
        3,
        "Pipelines",
        case="A condition tests whether a pickled output is true",
        now="The job fails, because expressions read only plain data",
        before="The test works if the pickle shows the answer",
    )
    FILES_BY_CONTENT: Final = EditionRule(
        3,
        "Pipelines",
        case="Parallel jobs leave equal files at one path",
        now="They are one file",
        before="A job that takes them fails if their scripts seem to have appended",
    )
    UNTRACED_GIT: Final = EditionRule(
        3,
        "Pipelines",
        case="A Git command finds no repository",
        now="The job's exit code decides",
        before="Titan traces Git, and may fail a job that has exited with 0",
    )
    SHARED_RANK_CHECKPOINT: Final = EditionRule(
        3,
        "Pipelines",
        case="A multi-node job resumes",
        now="Every rank gets the same folder, with the files of all ranks",
        before="Titan picks a common save by the numbers in file names",
    )
    DECLARED_SETUP_VARIABLES: Final = EditionRule(
        3,
        "Pipelines",
        case="The `TITAN_PARAM_…` variables of a `setup`",
        now="Those that its command names",
        before="Also those that its scripts name",
    )
    DECLARED_BUILD_VARIABLES: Final = EditionRule(
        3,
        "Pipelines",
        case="The variables of `env` that the project's build gets",
        now="Those of build tools, and those that `pyproject.toml` declares",
        before="In edition 2, also those that build scripts name",
    )
    DECLARED_INSTALLER_VARIABLES: Final = EditionRule(
        3,
        "Pipelines",
        case="A job has `PIP_…` or `UV_…` variables in `env`, and its command installs packages too",
        now="They apply to the build; export those that are only for the command in the command",
        before="The build skips some if the command mentions `pip`, `uv`, the variable or its file",
    )
    RANK_LOG_CONFLICTS: Final = EditionRule(
        3,
        "Pipelines",
        case="Ranks wrote different artifacts to one path such as `*.log`, `log.txt` or `logs/*`",
        now="A job that takes it fails, as for any other name; it can take `rank-N/PATH`",
        before="It gets the lowest rank's version",
    )
    WRITTEN_ARTIFACTS: Final = EditionRule(
        3,
        "Pipelines",
        case="A required pattern of `artifacts.out` matches only untouched project files",
        now="The job fails",
        before="The job completes with the old files",
    )
    TYPED_COLLECTIONS: Final = EditionRule(
        3,
        "Pipelines",
        case="A saved task's parameter such as `list[int]` gets items of another type",
        now="The request is refused",
        before="A run starts and fails",
    )
    CONFIRMED_OLD_EVENTS: Final = EditionRule(
        3,
        "Pipelines",
        case="`titan repair` or `titan rerun` repeats an event after a newer one has succeeded",
        now="It asks first, or needs `--yes`",
        before="It warns and continues",
    )

    # Dates and schedules.
    INTERVALS: Final = EditionRule(
        3,
        "Pipelines",
        case="The `upstream` runs that a scheduled run waits for",
        now="Those that end within its interval, or else the latest earlier one",
        before="Those of the same date",
    )
    RUN_PER_TIME: Final = EditionRule(
        3,
        "Pipelines",
        case="`--date` for a date with several scheduled times",
        now="One run for each time",
        before="One run whose interval spans them all",
    )

    # Calls.
    OPTIONS_KEEP_PROCESS: Final = EditionRule(
        3,
        "Calls",
        case="A call with `secrets`, `cpus`, `memory` or `artifacts`",
        now="It shares a process with calls that have the same",
        before="It gets a new process, unless it has `setup` or `keep_warm` and no artifacts",
    )
    RUN_AS_KEEPS_PROCESS: Final = EditionRule(
        3,
        "Calls",
        case="A call on a worker with `--run-as`, outside sandboxes and containers",
        now="It shares a process with calls that have the same rights",
        before="It gets a new process, unless it has `setup` or `keep_warm`",
    )
    PROJECT_PROCESSES: Final = EditionRule(
        3,
        "Calls",
        case="Detached calls of different tasks",
        now="They share a process if their project, environment and rights are equal",
        before="Each task has processes of its own",
    )
    UPDATED_PROJECT: Final = EditionRule(
        3,
        "Calls",
        case="A project file changes that a function process has neither opened nor listed",
        now="The process gets the new file and continues",
        before="Calls get a new process, which repeats imports and `setup`",
    )
    OVERLAPPING_CALLS: Final = EditionRule(
        3,
        "Calls",
        case="A task with `calls_per_process`",
        now="One process makes that many calls at the same time",
        before="An error",
    )
    INHERITED_EDITION: Final = EditionRule(
        3,
        "Calls",
        case="The edition of the jobs that a program or `titan run` submits",
        now="That of the program or project, so a shell command stops at a failure",
        before="Edition 1",
    )
    DELAY_IN_SECONDS: Final = EditionRule(
        3,
        "Calls",
        case="The `delay` of a task or `TitanJob` has no unit",
        now="It is in seconds, like every other duration",
        before="It is in milliseconds",
    )
    FRESH_MODULES: Final = EditionRule(
        3,
        "Calls",
        case="The caller has changed a module's global, `os.environ` or the decimal context",
        now="Calls do not see it; use arguments, `env`, `secrets` or `setup`",
        before="`submit` and `map` send the changes that Titan finds",
    )
    NAMED_GLOBALS: Final = EditionRule(
        3,
        "Calls",
        case="A script's function names a global only in a string, as for `eval` or a formula",
        now="The global does not travel",
        before="It travels, or `submit` refuses the function",
    )
    DECLARED_SCRIPT_IMPORT: Final = EditionRule(
        3,
        "Calls",
        case="A script's function names a global that cannot be pickled",
        now="It is refused, unless the task has `serializer='pickle'`",
        before="Workers import the script if its source seems to allow that",
    )
    DESCRIBED_FUTURES: Final = EditionRule(
        3,
        "Calls",
        case="`str(future)`",
        now="It describes the future, as `print(future)` does",
        before="It raises an error, unless the source line calls `print`",
    )
    UNREAD_SAVED_DEFAULTS: Final = EditionRule(
        3,
        "Calls",
        case="A saved task takes a parameter's default from the clock",
        now="The default keeps the value that it had when the task was saved",
        before="Saving is refused",
    )
    SETUP_BEFORE_IMPORT: Final = EditionRule(
        3,
        "Calls",
        case="A task's `setup` function is in another module, as `django.setup` is",
        now="It runs before the task's module is imported",
        before="It runs after that import",
    )
    CAUGHT_CALL_ERRORS: Final = EditionRule(
        3,
        "Calls",
        case="A script outside a job catches the error of a call and ends without an exception",
        now="The failure is tolerated, and the run completes",
        before="The run fails",
    )

    # Steps.
    UNDOING_WORDS: Final = EditionRule(
        2,
        "Steps",
        case="The name by which a script's step counts as undoing others, until edition 3",
        now="It contains a compensating word, a tidying word or `release`",
        before="It contains a compensating word, or begins with `release`",
    )
    DECLARED_UNDOING: Final = EditionRule(
        3,
        "Steps",
        case="A step in an error handler",
        now="It undoes the steps that it names in `undoes`",
        before="Its name decides in a script; in a task, it always counts as undoing",
    )
    DECLARED_STEP_FILES: Final = EditionRule(
        3,
        "Steps",
        case="What a replayed step restores besides its result",
        now="The paths in its `files`",
        before="Observed files, the output, working directory, standard input and random seeds",
    )
    KEPT_ERRORS: Final = EditionRule(
        3,
        "Steps",
        case="A script has caught an error, gone on to another step, and then failed otherwise",
        now="The retry gets the same error",
        before="The retry runs the failed step again",
    )
    REPLAYED_SIGNALS: Final = EditionRule(
        3,
        "Steps",
        case="A script has consumed a signal, and has no steps or fails before the next one",
        now="The retry gets the signal again",
        before="The retry waits for a new one",
    )

    # Agents.
    DECLARED_AGENT_STATE: Final = EditionRule(
        3,
        "Agents",
        case="A replayed tool or node had changed objects in memory",
        now="Only `state=` and the graph's state are restored",
        before="Titan finds the changes and repeats them",
    )
    PUBLIC_AGENT_ADAPTERS: Final = EditionRule(
        3,
        "Agents",
        case="An agent is resumed",
        now="The framework's own rules for durable execution apply",
        before="Titan patches the framework, and refuses versions that were not tested",
    )
    STRICT_AGENT_REPLAY: Final = EditionRule(
        2,
        "Agents",
        case="A retry cannot restore a variable that a pydantic-ai tool has changed",
        now="The retry fails",
        before="It continues with a warning, unless the job has submitted calls",
    )
