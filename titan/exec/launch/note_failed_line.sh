# Read by the bash of a job of several lines before the first of them; see script_remarks.py.
# The trap is no function, leaves $?, $_ and PIPESTATUS as they are, and cannot fail under `set -e`.
# It is one line, since LINENO counts its own.
unset BASH_ENV
case $BASH_VERSION in 3.*) return 0; esac  # There, a trap overwrites PIPESTATUS and lines count from 0.
builtin printf -v TITAN_NOTE %q "$TITAN_OUTPUT.line"
trap '{ case $BASH_COMMAND in "(("* | "let "* | "[["* | "[ "* | "test "*) ;; *) builtin printf "%s %s %s%.0s" "$?" "$LINENO" "${BASH_LINENO[*]-}" "$_" >|'"$TITAN_NOTE"' || :; esac; } 2>/dev/null' ERR
unset TITAN_NOTE
