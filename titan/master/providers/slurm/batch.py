"""The `sbatch` command and batch script of one worker. Pure."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path
from typing import Final

import msgspec

from titan.providers import PoolConfig, UserError, WorkerOrder, worker_command

_FROM_ALLOCATION: Final = ("cpu_milli", "memory_mb", "gpus", "gpu_milli")
_DATA: Final = "\0data"
_HOST: Final = "\0host"
_EXPANDED: Final = {_DATA: '"$titan_data"', _HOST: '"$(hostname)"'}

# With proctrack/cgroup, Slurm signals only the batch shell; with other plug-ins, every process. A second
# TERM would end the worker at once, so the shell passes it on only if an idle child has not received one.
# Parents come first, so that the worker knows why its jobs end. A process's name can hold line breaks.
_SUPERVISE: Final = """\
titan_worker=$!
set +e
sleep infinity >/dev/null 2>&1 &
titan_witness=$!
titan_forward() {
    trap : TERM INT
    sleep 1
    kill "$titan_witness" 2>/dev/null || return
    local IFS=' ' file line parent at children=() tree=("$titan_worker")
    for file in /proc/[0-9]*/stat; do
        line=
        read -r -d '' line 2>/dev/null <"$file"
        parent=${line##*) ? }
        case ${parent%% *} in "" | *[!0-9]*) continue ;; esac
        children[${parent%% *}]+=" ${line%% *}"
    done
    for ((at = 0; at < ${#tree[@]}; at++)); do tree+=(${children[tree[at]]-}); done
    kill "${tree[@]}" 2>/dev/null
}
trap titan_forward TERM
[ -z "${titan_stopped-}" ] || titan_forward
while kill -0 "$titan_worker" 2>/dev/null; do wait "$titan_worker"; done
trap : TERM
kill "$titan_witness" 2>/dev/null
wait "$titan_worker"\
"""

# The worker gives its jobs the variables that TITAN_EXPORTED names: those that `setup` has changed, and
# those that it or its modules have assigned, even if the master's environment had that value.
_BEFORE_SETUP: Final = """\
declare -A titan_before
for titan_name in $(compgen -e); do titan_before[$titan_name]="=${!titan_name}"; done
titan_assigned=
set -T
trap 'case $BASH_COMMAND in "export "* | [A-Z_]*=*) titan_assigned+=" $BASH_COMMAND " ;; esac' DEBUG\
"""
_AFTER_SETUP: Final = """\
trap - DEBUG
set +Txv  # a trace could show the token
unset IFS
TITAN_EXPORTED=
for titan_name in $(compgen -e); do
    case $titan_assigned in *" $titan_name"[=\\ ]*) titan_before[$titan_name]= ;; esac
    [ "${titan_before[$titan_name]-}" = "=${!titan_name}" ] || TITAN_EXPORTED+=" $titan_name"
done
export TITAN_EXPORTED\
"""

_ONE_JOB: Final = "Titan submits and tracks one batch job for each worker"
_RESERVED: Final = {
    "--time": "use the pool's --time-limit",
    "--cpus-per-task": "use the pool's --slots or --resource cpus=N",
    "--mem": "use the pool's --resource memory=SIZE",
    "--output": "use --option log_dir=DIR",
    "--error": "use --option log_dir=DIR",
    **dict.fromkeys(
        ("--array", "--clusters", "--dependency", "--job-name", "--nodes", "--ntasks", "--requeue",
         "--test-only", "--wait", "--wrap"),
        _ONE_JOB,
    ),
}  # fmt: skip


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a Slurm pool; `docs/operate/slurm.md` describes them."""

    partition: str = ""
    account: str = ""
    qos: str = ""
    gpu_type: str = ""
    sbatch_args: str = ""
    setup: str = ""
    titan: str = ""
    scratch: str = ""
    log_dir: str = "~/.local/state/titan/slurm"

    @property
    def logs(self) -> Path:
        """The folder for the output of batch jobs."""
        return Path(self.log_dir).expanduser()


def check(pool: PoolConfig) -> None:
    """Raises `UserError` for options that cannot work with any Slurm."""
    options = pool.parse(Options)
    _words("titan", options.titan)
    if not options.log_dir.startswith(("/", "~/")) or "\\" in options.log_dir:
        raise UserError("log_dir must start with / or ~/, and cannot contain a backslash")
    if options.scratch and not options.scratch.startswith(("/", "$")):
        raise UserError("scratch must be an absolute path or start with a variable")
    if options.gpu_type and not pool.resources.get("gpus"):
        raise UserError("gpu_type needs a number of GPUs", hint="add --resource gpus=N")
    for word in _words("sbatch_args", options.sbatch_args):
        name = word.partition("=")[0]
        if not name.startswith("--") or name == "--":
            raise UserError(
                f"sbatch_args contains {word!r}",
                hint="write long options with =, such as --constraint=a100",
            )
        for reserved, hint in _RESERVED.items():
            if reserved.startswith(name):  # sbatch accepts abbreviations
                raise UserError(f"sbatch_args cannot set {reserved}", hint=hint)


def _words(option: str, text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError as error:
        raise UserError(f"invalid pool option '{option}': {error}") from None


def name_prefix(pool: PoolConfig) -> str:
    """How the names of the pool's batch jobs begin; the launch id follows. No part contains a colon."""
    return f"titan:{pool.cluster}:{pool.name}:"


def log_path(pool: PoolConfig, launch: str) -> Path:
    """Where Slurm writes the worker's output."""
    return pool.parse(Options).logs / pool.cluster / pool.name / f"{launch}.log"


def sbatch_command(order: WorkerOrder) -> list[str]:
    """The command that submits the script on its standard input."""
    pool = order.pool
    options, log = pool.parse(Options), log_path(pool, order.launch)
    extra = _words("sbatch_args", options.sbatch_args)
    # A later --gres would replace an earlier one.
    gres = [word.removeprefix("--gres=") for word in extra if word.startswith("--gres=")]
    if gpus := pool.resources.get("gpus"):
        gres.append(":".join(filter(None, ("gpu", options.gpu_type, str(gpus)))))
    values: dict[str, str | int | None] = {
        "job-name": name_prefix(pool) + order.launch,
        "dependency": "singleton",  # if two leaders submit one launch, only one job runs
        "nodes": 1,
        "ntasks": 1,
        "cpus-per-task": -(-pool.resources.get("cpu_milli", 0) // 1000) or pool.slots,
        "mem": pool.resources.get("memory_mb"),
        "gres": ",".join(gres),
        "time": -(-pool.time_limit_ms // 60_000),
        "partition": options.partition,
        "account": options.account,
        "qos": options.qos,
        "output": str(log).replace("%", "%%"),
    }
    own = [f"--{name}={value}" for name, value in values.items() if value]
    return ["sbatch", "--parsable", f"--chdir={log.parent}", *extra, "--no-requeue", *own]


def script(order: WorkerOrder) -> str:
    """The batch script. It holds the join token: Slurm shows a script only to its owner and operators."""
    options = order.pool.parse(Options)
    declared = order.pool.resources.items()
    resources = {name: amount for name, amount in declared if name not in _FROM_ALLOCATION}
    words = worker_command(
        msgspec.structs.replace(
            order, pool=msgspec.structs.replace(order.pool, resources=resources)
        ),
        data=_DATA,
        program=_words("titan", options.titan) or (sys.executable, "-P", "-m", "titan.cli.main"),
        extra=("--advertise", _HOST),
    )
    command = " ".join(_EXPANDED.get(word) or shlex.quote(word) for word in words)
    scratch = options.scratch.replace('"', r"\"") or "${SLURM_TMPDIR:-${TMPDIR:-/tmp}}"
    lines = (
        "#!/bin/bash -l" if options.setup else "#!/bin/bash",  # a login shell defines `module`
        "set -e",
        *((_BEFORE_SETUP, options.setup, _AFTER_SETUP) if options.setup else ()),
        f'titan_data=$(mktemp -d "{scratch}/titan-XXXXXX")',
        "trap : INT; trap titan_stopped=1 TERM",
        """trap 'set +e; trap "" TERM; chmod -R u+rwX "$titan_data"; rm -rf "$titan_data"' EXIT""",
        f"{command} <<'TOKEN' &",
        order.token,
        "TOKEN",
        _SUPERVISE,
    )
    return "\n".join(lines) + "\n"
