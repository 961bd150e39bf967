"""The POSIX shell scripts that run on a host. They arrive on standard input, after their variables.

    DIRECTORY/releases/RELEASE-ARCH                       link to a complete virtual environment
    DIRECTORY/pools/CLUSTER/POOL/HOST/LAUNCH/{pid,log,data}

Hosts may share a home directory, so launches are filed by host and installations never overlap.
"""

from __future__ import annotations

from typing import Final

MARK: Final = "titan:"  # starts each line of an answer; login scripts may print others

PRELUDE: Final = r"""
set -eu
cd
case $root in /*) ;; *) root=$PWD/$root ;; esac
PATH=$PATH:$HOME/.local/bin
mine=$root/pools/$place
# Identifies a live process across reuse of its number and reboots.
stamp() {
    stat=$(cat "/proc/$1/stat" 2>/dev/null) || return 1
    set -- "$1" ${stat##*) }
    [ "$2" != Z ] && echo "$1 ${21} $(cat /proc/sys/kernel/random/boot_id)"
}
alive() {
    known=$(cat "$1/pid" 2>/dev/null) && pid=${known%% *} && [ "$(stamp "$pid")" = "$known" ]
}
"""

SURVEY: Final = r"""
set -- ${SSH_CONNECTION:-}
echo "titan: address ${3:-}"
echo "titan: platform $(uname -sm)"
if command -v uv >/dev/null; then echo "titan: has uv"; fi
for one in "$root"/releases/*-"$(uname -m)"; do
    if [ -x "$one/bin/python" ]; then one=${one##*/}; echo "titan: has ${one%-*}"; fi
done
for one in "$mine"/*; do
    [ -d "$one" ] || continue
    if alive "$one"; then state=running
    elif [ ! -e "$one/pid" ] && [ -n "$(find "$one" -prune -mmin -1)" ]; then state=running
    else state=exited
    fi
    echo "titan: $state ${one##*/} $(tail -n 2 "$one/log" 2>/dev/null | tr '\n\r' '  ' | tail -c 600)"
done
"""

# The login shell reads this, so it has nothing that csh or fish would treat differently from sh.
UPLOAD: Final = """sh -c 'cd && IFS= read -r d && mkdir -p -- "$d" && cd -- "$d" && tar -xzf -'"""

# Install lines run this too, with options and extras for uv as arguments.
INSTALL: Final = r"""
build=$root/builds/$build
link=$root/releases/$release-$(uname -m)
trap 'rm -rf "$build"' EXIT
trap 'exit 1' HUP INT PIPE TERM
cd "$build"
uv=./uv
[ -x ./uv ] || uv=uv
export UV_SYSTEM_CERTS=1
[ -z "$index" ] || export UV_DEFAULT_INDEX="$index"
$uv venv --quiet --no-project --python "$python" venv 2>/dev/null ||
    $uv venv --quiet --no-project --python '>=3.11' venv
$uv pip install --quiet --python venv/bin/python --constraints constraints.txt ./*.whl "$@"
venv/bin/python -I -c "import $module"
rm -f uv ./*.whl
mkdir -p "$root/releases"
[ -x "$link/bin/python" ] || rm -f "$link"
if ln -sn "$build/venv" "$link" 2>/dev/null; then trap - EXIT; fi
[ -x "$link/bin/python" ]
"""

# Python detaches the worker, because `&` and `nohup` would leave signals ignored in every job.
# `printf` is built into the shell, so the token is in no command line.
START: Final = r"""
python=${environment:-$root/releases/$release-$(uname -m)}/bin/python
case $python in /*) ;; *) python=$PWD/$python ;; esac
[ -x "$python" ] || { echo "$python: not found" >&2; exit 1; }
mkdir -p "$mine"
mkdir -m 700 "$mine/$launch" || { [ -d "$mine/$launch" ]; exit; }
cd "$mine/$launch"
pid=$(printf '%s' "$token" | "$python" -I -c '
import subprocess, sys
log = open("log", "ab")
print(subprocess.Popen(sys.argv[1:], stdout=log, stderr=log, start_new_session=True).pid)
' "$python" -I -m titan.cli.main "$@")
stamp "$pid" >pid.new || echo exited >pid.new
mv pid.new pid
"""

STOP: Final = r"""
one=$mine/$launch
for signal in INT KILL; do
    if alive "$one"; then kill -s "$signal" "$pid" || :; fi
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        alive "$one" || break
        sleep 1
    done
done
if alive "$one"; then echo "process $pid did not stop" >&2; exit 1; fi
chmod -R u+rwX "$one" 2>/dev/null || :
rm -rf "$one"
rmdir "$mine" "${mine%/*}" "${mine%/*/*}" 2>/dev/null || :
"""
