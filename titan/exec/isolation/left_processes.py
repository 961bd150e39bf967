"""Naming the background processes that outlive a job in a sandbox or a container.

They die with the job's process namespace, before the warden could see them. So a shell inside runs the
job's command, gives them the same grace, and writes the names of the rest to a file of the workspace.
"""

from __future__ import annotations

import dataclasses
import os
import re
from collections.abc import Mapping
from typing import Final

from titan.exec.launch.command_line import Launch
from titan.exec.workspaces.workspace import Workspace, seen_at
from titan.spec.model import JobSpec

_FILE_NAME: Final = "left-running"
_VARIABLE: Final = re.compile(rb"[A-Za-z_][A-Za-z0-9_]*")
_SHELL: Final = b"/bin/sh"
_INITS: Final = (b"init", b"systemd")  # they must be the first process
# How many processes the watching takes, which the job's limit must not count.
_WATCHERS: Final = {"sandbox": 1, "container": 3}

# The shell's own messages, such as "Killed", are not the job's.
# In a sandbox, every process gets the warden's signals.
_IN_SANDBOX: Final = b"""\
exec 9>&2 2>/dev/null
trap : TERM INT HUP QUIT
(exec "$@" 2>&9 9>&-)
code=$?
"""
# In a container, only the first process does, and a shell can pass one on only while it waits for a
# background command. That would ignore SIGINT unless `env` can undo it. So with BusyBox the job is a stage
# of a pipe whose other stage kills their shell, and the background command only waits for its exit code.
# Without a namespace of its own, the processes would be the machine's. A signal ends `wait` with a code
# that is not the command's, so it waits again; 127 then means that the first code was the command's.
_IN_CONTAINER: Final = b"""\
[ $$ = 1 ] || [ $PPID = 1 ] || exec "$@"
if env --default-signal=INT,QUIT true 2>/dev/null; then
  exec 8<&0 9>&2 2>/dev/null
  (exec env --default-signal=INT,QUIT "$@" <&8 2>&9 8<&- 9>&-) &
  job=$!
  trap "is_cut=1; kill -TERM $job" TERM
elif mkfifo %(fifo)b 2>/dev/null; then
  exec 6<>%(fifo)b 7>&1 9>&2 2>/dev/null
  rm %(fifo)b
  trap is_early=1 TERM
  "$0" -c '{ "$0" -c "echo \\$\\$ >&6; exec \\"\\$@\\" >&7 2>&9 6>&- 7>&- 9>&-" "$0" "$@"; echo $? >&6; } |
    kill -KILL $$' "$0" "$@"
  until read -r job <&6; do :; done
  (read -r code <&6; exit $code) &
  trap "is_cut=1; kill -TERM $job" TERM
  [ -z "$is_early" ] || kill -TERM $job
else exec "$@"; fi
is_cut=; wait $!; code=$?
while [ -n "$is_cut" ] && [ $code -gt 128 ]; do
  is_cut=; wait $!; again=$?
  [ $again = 127 ] || code=$again
done
""" % {b"fifo": os.fsencode(seen_at("exit-code"))}
# Succeeds if the image has the shell and the program $0, and no variable that the shell would drop.
_PROBE: Final = """\
command -v "$0" && ! tr '\\n\\0' ' \\n' </proc/$$/environ | grep -q '^[^=]*[^A-Za-z0-9_=][^=]*='
"""
_THEN: Final = b"""\
for pause in 0.02 0.08 0.2 0.2 0; do
  names=
  for one in /proc/[0-9]*; do
    case ${one#/proc/} in 1|$$) continue; esac
    read -r line <$one/stat || continue
    case ${line##*) } in Z*|?" 0 "*) continue; esac
    read -r words <$one/cmdline
    case $words in *".resource_tracker import main"*|*".forkserver import main"*) continue; esac
    line=${line#*(}; names="$names${line%%)*}/"
  done
  [ -n "$names" ] || exit $code
  sleep $pause
done
printf %%s "$names" >%b
exit $code
""" % os.fsencode(seen_at(_FILE_NAME))


def watchers_of(spec: JobSpec) -> int:
    """How many processes the job may have beyond its limit, for the shell that watches it."""
    return _WATCHERS.get(spec.isolation, 0) if is_watched(spec) else 0


def is_watched(spec: JobSpec) -> bool:
    """Whether the job ends by itself, so that it can leave something unfinished."""
    return spec.type != "service" and not spec.interactive


def probe_for(program: bytes) -> list[str] | None:
    """What must succeed in an image before a shell runs this program there; None if that is a shell."""
    if program == b"sh":
        return None
    is_own = b"/" in program and not program.startswith(b"/")
    is_own |= program.startswith(os.fsencode(seen_at("cwd")))
    return [os.fsdecode(_SHELL), "-c", _PROBE, ":" if is_own else os.fsdecode(program)]


def watched(launch: Launch, spec: JobSpec, *, env: Mapping[bytes, bytes]) -> Launch:
    """The launch with that shell, unless there is none or it would change the job."""
    outer, inner = launch.argv[: launch.command_at], launch.argv[launch.command_at :]
    dropped = {name: value for name, value in env.items() if not _VARIABLE.fullmatch(name)}
    declared = [b"=".join(one) for one in dropped.items() if os.fsdecode(one[0]) in spec.env]
    # A shell drops such variables. `ps` shows arguments, so only those of the job are set again.
    can_restore = len(declared) == len(dropped) and b"=" not in inner[0]
    restore = [b"/usr/bin/env" if spec.isolation == "sandbox" else b"env", *declared]
    if spec.isolation == "sandbox" and (can_restore or not dropped):
        shell = [_SHELL, b"-c", _IN_SANDBOX + _THEN, b"titan", *(restore if dropped else ())]
    elif inner[0] == b"sh":
        shell = [b"sh", b"-c", _IN_CONTAINER + _THEN, b"sh"]
    elif launch.has_shell and can_restore and inner[0].rpartition(b"/")[2] not in _INITS:
        shell = [_SHELL, b"-c", _IN_CONTAINER + _THEN, _SHELL, *(restore if dropped else ())]
    else:
        return launch
    return dataclasses.replace(launch, argv=[*outer, *shell, *inner])


def take_names(workspace: Workspace) -> list[str]:
    """Those of a `setup`, which must not be taken for the job's."""
    names = names_in(workspace)
    (workspace.root / _FILE_NAME).unlink(missing_ok=True)
    return names


def names_in(workspace: Workspace) -> list[str]:
    """The programs that were left running."""
    names = workspace.read_notes(_FILE_NAME).decode(errors="replace").split("/")
    return sorted({one[:15] for one in names if one and one.isprintable()})
