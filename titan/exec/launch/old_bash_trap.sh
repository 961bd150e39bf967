# Replaces `trap` in bash 3.2; see old_bash.py, which joins these lines into one.
# When that bash aborts a script that has an EXIT trap, it exits with the status of the command before.
# It does so without leaving the running `eval`, so only then is TITAN_IN_SCRIPT still set in the trap.
titan_trap() {
    builtin trap "$@" || return;
    case ${1-} in (--) shift;; (-?*) return 0;; esac;
    local titan_signal titan_code;
    builtin printf -v titan_code 'builtin eval %q' "${1-}";
    for titan_signal in "${@:2}"; do
        case $titan_signal in
        ([Ee][Xx][Ii][Tt] | 0)
            case $1 in ('' | -) continue;; esac;
            [ "$BASH_SUBSHELL" = 0 ] || titan_refuse 'a subshell with an EXIT trap';
            builtin trap -- "case \$?,\${TITAN_IN_SCRIPT-} in
                (0,1) (false && :; $titan_code); builtin exit 1;;
                (*) (builtin exit \$?) && :;; esac; $1" EXIT;;
        # A function cannot set these for its caller.
        ([Rr][Ee][Tt][Uu][Rr][Nn] | [Dd][Ee][Bb][Uu][Gg])
            titan_refuse 'a script with a RETURN or DEBUG trap';;
        ([Ee][Rr][Rr])
            case $-,${titan_has_err-} in
                (*E*,*) ;;
                (*,1) titan_refuse 'a script that changes its ERR trap without set -E';;
            esac;
            titan_has_err=1;;
        esac;
    done;
};
# POSIX mode prefers the builtin to a function, but expands aliases.
if builtin shopt -qo posix; then alias trap=titan_trap; else builtin eval 'trap() { titan_trap "$@"; }'; fi;
