"""A strict command ends in bash 3.2, the bash of macOS, as in a newer one, or is refused.

Set `TITAN_TEST_BASH_3` to the path of a real bash 3.2, which is /bin/bash on a Mac. Without it, a newer
bash claims that version. That shows that the guard breaks no command, but not that it repairs any.
"""

import os
import subprocess

import pytest

from titan.exec.launch.old_bash import guard_for

OLD_BASH = os.environ.get("TITAN_TEST_BASH_3")
TIDY = "trap 'echo tidy $(($? != 0))' EXIT; "


def outcome(script, *, is_old, folder, options=()):
    text = script.encode()
    if is_old:
        text = (b"" if OLD_BASH else b"BASH_VERSION=3.2.57; ") + guard_for(text) + text
    argv = [(is_old and OLD_BASH) or "bash", *options, "-e", "-o", "pipefail", "-c", text, "t", "a"]
    done = subprocess.run(argv, cwd=folder, capture_output=True, check=False, timeout=60)
    return done.returncode != 0, done.stdout, b"brew install bash" in done.stderr


@pytest.mark.parametrize("options", [(), ("--posix",)])
@pytest.mark.parametrize(
    ("script", "fails"),
    [
        (TIDY + "set -u; echo $BUCKET; echo uploaded", True),
        (TIDY + "echo ${BUCKET:?}; echo uploaded", True),
        (TIDY + "\nif true; then echo uploaded", True),
        (TIDY + ". ./missing.sh; echo uploaded", True),
        (TIDY + "false; echo uploaded", True),
        (TIDY + "f() { echo ${BUCKET:?}; }; f", True),
        ("trap -- 'echo tidy; exit' INT 0; echo ${BUCKET:?}", True),
        ("printf 'tra%s true EXIT' p > lib.sh; . ./lib.sh; echo ${BUCKET:?}", True),
        (TIDY + "echo $1 'é \\n' \"$#\"", False),
        (TIDY + "for n in 1; do exit 0; done; false", False),
        *(
            [(TIDY + "f() { exit 0; }; f; false", False)] if OLD_BASH else []
        ),  # Only it unwinds first.
        (TIDY + "trap - EXIT; echo kept", False),
        (TIDY + "exec echo replaced", False),
        ("trap '[ -f part ] && rm part' EXIT; echo uploaded", False),
        ("trap 'echo $?' EXIT; exit 3", True),
        ("trap 'exit 0' EXIT; false", False),
        ("trap 'exit 0' TERM; " + TIDY + "kill $$; false", False),
        ("set -E; trap 'echo old' ERR; trap 'echo new' ERR; false", True),
        ("for n in 1 2; do echo $n; done > numbers; cat numbers", False),
        ("echo é > in; while read -r a; do echo $a; done < in 2>&1 # read\necho end", False),
        ("while read a; do :; done < missing; echo read", True),
        ("f() { if true; then :; fi > missing/x; echo wrote; }; f", True),
        ("echo | { { :; } < missing; echo read; }", True),
        ("echo | while read a; do :; done > missing/x; echo wrote", True),
        ("for n in 1; do false; echo $n; done > numbers", True),
        ("{ false && :; } > out; echo $?", False),
        ("{ :; } < missing || echo no; if { :; } < missing; then :; else echo no; fi", False),
        ("set +e; false | { cat; } > out; echo ${PIPESTATUS[*]}", False),
        ("while read a; do echo $a; done <<E\n; done > x\nE\necho '; done > x'", False),
        ("case a in a) { echo a; } >&1;; esac", False),
        ("say() { echo $1; }; year=$(date +%C); say $year", False),
        ("if [[ a = b ]]; then echo; fi; [[ a = b ]] || echo", False),
        ("for ((i = 0; i < 2; i++)); do echo $((i + 1)); done", False),
        ('x=$(date | cat); (echo "${x}" > /dev/null; echo "[[ a ]]; b")', False),
    ],
)
def test_a_command_ends_as_in_a_newer_bash(script, fails, options, tmp_path):
    expected = outcome(script, is_old=False, folder=tmp_path, options=options)
    assert expected[0] == fails
    assert outcome(script, is_old=True, folder=tmp_path, options=options) == expected


@pytest.mark.parametrize(
    "script",
    [
        "[[ a = b ]]; echo",
        "if true; then ((0)); fi; echo",
        "x=$(false; true)",
        "f() { false; true; }; x=$(f)",
        "function f { false; true; }; name=f; x=$(echo | $name)",
        "(trap : EXIT; echo ${BUCKET:?}); echo",
        "trap : RETURN; echo",
        "trap : ERR; trap - ERR; echo",
    ],
)
def test_a_command_whose_failure_could_be_missed_is_refused(script, tmp_path):
    assert outcome(script, is_old=True, folder=tmp_path) == (True, b"", True)


@pytest.mark.parametrize("shell", ["bash", "sh"])
def test_another_shell_runs_the_command_once_and_as_it_is_written(shell):
    script = b"trap 'echo tidy' EXIT\n{ echo 'a\\b' | wc -l; } >&1\n${BUCKET:?}"
    plain, guarded = (
        subprocess.run([shell, "-ec", text], capture_output=True, check=False)
        for text in (script, guard_for(script) + script)
    )
    assert (guarded.stdout, guarded.stderr) == (plain.stdout, plain.stderr)
