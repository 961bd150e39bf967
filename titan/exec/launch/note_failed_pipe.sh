# Read instead of note_failed_line.sh by the bash of a job that has a pipe; see script_remarks.py.
# A stage before the last sets off no ERR trap, so PIPESTATUS is looked at before each command and at the exit.
# TITAN_PIPE holds $_, this line, the previous line and the statuses; as an array, `set -a` does not export it.
# 141 is a stage that a later one has cut off, as `head` does.
. "${BASH_SOURCE%/*}/note_failed_line.sh"
case $BASH_VERSION in 3.*) return 0; esac
builtin printf -v TITAN_NOTE %q "$TITAN_OUTPUT.pipe"
TITAN_NOTE='{ TITAN_PIPE=("$_" "$LINENO" "${TITAN_PIPE[1]-0}" "${PIPESTATUS[@]/141/0}"); case ${TITAN_PIPE[@]:3} in *[1-9]*" 0") [[ -e '"$TITAN_NOTE"' ]] || builtin printf "%s " "${TITAN_PIPE[@]:2}" >'"$TITAN_NOTE"' || :;; esac; : "${TITAN_PIPE[0]}"; } 2>/dev/null'
trap "$TITAN_NOTE" EXIT
trap "$TITAN_NOTE" DEBUG
unset TITAN_NOTE TITAN_PIPE
