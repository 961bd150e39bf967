"""Values in lines for bash, tried on bash: whatever a value holds, it is one word and never code."""

from __future__ import annotations

import os
import random
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from titan.api.commands import VERSION
from titan.ids import JobId
from titan.sdk.jobs.copies import copies
from titan.spec.job_texts import filled
from titan.spec.model import JobSpec
from titan.spec.operations import ExpressionError

V = "${{ params.v }}"
EVIL = (
    "two words $(touch hit) `touch hit`",
    "'; touch hit; ' \"; touch hit; \" a\\d$HOME!*?",
    "EOF\ntouch hit\n})",
    "-n",
    "R&D {é}",
    "",
)
PRINTED = {  # lines that print the value between brackets
    "plain": f"printf '[%s]' {V}",
    "double": f'printf "%s" "[{V}]"',
    "single": f"printf '%s' '[{V}]'",
    "ansi": f"printf '%s' $'[{V}]'",
    "within a word": f"printf '%s' '['{V}]",
    "substitution": f'printf "%s" "[$(printf %s {V}; printf x)]"',
    "substitution in quotes": f'printf "%s" "[$(printf %s "{V}"; printf x)]"',
    "backticks": f"printf '%s' \"[`printf %s {V}; printf x`]\"",
    "default": f"printf '[%s]' \"${{none:-{V}}}\"",
    "comment": f"# it's {V}\nprintf '[%s]' {V}",
    "case": f"case {V} in {V}) printf '[%s]' {V};; esac",
    "condition": f"[[ {V} == {V} ]] && printf '[%s]' {V}",
    "after a here-document": f"cat >/dev/null <<'EOF'\nit's \"\nEOF\nprintf '[%s]' {V}",
    "function": f"f() {{ printf '[%s]' \"$1\"; }}; f {V}",
    "loop": f"for one in {V}; do printf '[%s]' \"$one\"; done",
    "array": f"a=(x {V}); printf '[%s]' \"${{a[1]}}\"",
}


def declared(command: str | list[str], *, split_at: int = 99) -> JobSpec:
    if isinstance(command, str):
        return JobSpec(id=JobId("x"), shell=command.encode(), expressions=True)
    words = tuple(word.encode() for word in command)
    return JobSpec(id=JobId("x"), argv=words[:split_at], args=words[split_at:], expressions=True)


def with_value(spec: JobSpec, value: object, *, for_people: bool = False) -> JobSpec:
    data = {"params": {"v": value}}
    return filled(spec, lambda one: one.value(data), version=VERSION, for_people=for_people)


def output_of(job: JobSpec, folder: Path, *, shell: str = "bash") -> str:
    done = subprocess.run(
        [*(job.argv or [shell, "-c", job.shell, "titan"]), *job.args],
        env={"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", **job.env},
        cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, check=False,
    )  # fmt: skip
    assert not (folder / "hit").exists(), f"{job} ran a value"
    return (done.stdout + done.stderr).decode()


def run(line: str | list[str], value: object, folder: Path, *, for_people: bool = False) -> str:
    return output_of(with_value(declared(line), value, for_people=for_people), folder)


@pytest.mark.parametrize("where", PRINTED)
def test_a_value_is_one_word_wherever_it_stands(where: str, tmp_path: Path) -> None:
    ends = "x" if "printf x" in PRINTED[where] else ""
    for value in EVIL:
        for for_people in (False, True):
            found = run(PRINTED[where], value, tmp_path, for_people=for_people)
            assert found == f"[{value}{ends}]", (value, for_people)


def test_a_here_document_takes_values(tmp_path: Path) -> None:
    line = f'cat <<EOF\nit\'s "{V}" $(printf %s {V})\nEOF'
    for value in ("$(touch hit)", "`touch hit`", "a\\b$HOME"):
        for for_people in (False, True):
            assert run(line, value, tmp_path, for_people=for_people) == f'it\'s "{value}" {value}\n'


NUMBERS = (
    f"echo $(( {V} + 1 ))",
    f"(( x = {V} )); echo $((x + 1))",
    f"[[ {V} -eq 3 ]] && echo 4",
    f"let x={V}+1; echo $x",
    f"declare -i x={V}; echo $((x + 1))",
    f"a=(1 2 3 4); echo ${{a[{V}]}}",
    f'x=01234; echo "${{x:{V}+1:1}}"',
    f"for ((i = {V}; i < 4; i++)); do echo 4; done",
    f"a[1 + {V}]=x; echo ${{!a[@]}}",
    f"a=([{V}+1]=x); echo ${{!a[@]}}",
    f"bash -c '[[ 3 -eq {V} ]] && echo 4'",
    f"python3 -Sc 'print({V} + 1)'",
    f"echo $[ {V} + 1 ]",
)


@pytest.mark.parametrize("line", NUMBERS)
def test_where_bash_evaluates_only_numbers_are_let_in(line: str, tmp_path: Path) -> None:
    assert run(line, 3, tmp_path).strip() == "4"
    with pytest.raises(ExpressionError, match="it has to be a number"):
        run(line, "a[$(touch hit)]", tmp_path)


# In the lines below § is the value. Each prints it between brackets.
DATA = [
    ["sh", "-c", "printf %s '[§]'"],
    ["env", "-i", "/bin/bash", "-o", "pipefail", "-ec", "--", "printf '[%s]' §"],
    ["python3", "-Sc", "print('[§]', end='')"],
    ["python3", "-Sc", "# it's §\nprint(rf'{\"[\"}§]', end='')"],
    ["perl", "-e", 'print "[§]"'],
    ["perl", "-we", "print '[§]'"],
    ["node", "-e", "process.stdout.write(`${'['}§]`)"],
    "python3 -S -W ignore -c \\\n  \"print('[§]', end='')\"",
    'python3 -S - <<EOF\nprint("""[§]""", end=\'\')\nEOF',
    "echo 'print(open(0).read()[:-1], end=\"\")' >a.py; python3 -S a.py <<EOF\n[§]\nEOF",
    "echo | grep -F -v -e \"§\" >/dev/null; printf '[%s]' §",
    "f() { printf '[%s]' \"$2\"; }; f -v §",
    "printf %s [§]",
    '[[ "§" != a && 1 -eq 1 ]] && printf %s [§]',
    "[[ $(printf %s § | wc -c) -ge 0 ]] && printf %s [§]",
    'f=X; printf %s "[${f/X/§}]"',
    "bash <<< \"printf '[%s]' §\"",
    "echo \"printf '[%s]' §\" | sh",
    "trap \"printf '[%s]' §\" EXIT",
    "echo x | xargs sh -c \"printf '[%s]' §\"",
    "flock lock -c \"printf '[%s]' §\"",
    'ssh() { shift 3; env -i sh -c "$*"; }; ssh -p 1 host printf %s [§]',
    "ssh() { shift; env -i sh -c \"$*\"; }; ssh host 'cd . && sh' <<END\nprintf %s [§]\nEND",
    'ssh() { shift; env -i sh -c "$*"; }; ssh host head -c -1 <<END\n[§]\nEND',
    "printf '%.0s%.0s%s' sh -c '[§]'",
    "bash -c 'printf %s \"[$1]\"' - §",
]


def written(command: str | list[str], place: str = V) -> str | list[str]:
    if isinstance(command, str):
        return command.replace("§", place)
    return [word.replace("§", place) for word in command]


@pytest.mark.parametrize("command", DATA, ids=str)
def test_a_value_reaches_other_programs_as_data(command, tmp_path: Path) -> None:
    if isinstance(command, list) and not shutil.which(command[0]):
        pytest.skip(f"{command[0]} is not installed")
    for value in ("".join(EVIL) + "\\", ""):
        assert run(written(command), value, tmp_path) == f"[{value}]"


@pytest.mark.parametrize(
    "line",
    [
        "[[ -v § ]]",
        "printf -v § x",
        "read § </dev/null",
        "declare §=1",
        "n=§; : $((n + 1))",
        ": $(( $(echo §) ))",
        "declare -A m; m[§]=; echo -n ${m[§]}",
        'eval ": $(echo §)"',
        "bash <(echo : §)",
        "printf ': %s' § | sh",
        "for x in 1; do echo : §; done | sh",
        "sed s/x/y/ <<EOF | sh\n: §\nEOF",
        "echo >&§",
        "perl -e 's/x/§/'",
    ],
)
def test_where_no_quoting_helps_only_harmless_values_are_accepted(line, tmp_path: Path) -> None:
    assert run(written(line), "name", tmp_path) == ""
    with pytest.raises(ExpressionError, match="it has to be"):
        run(written(line), "a[$(touch hit)]", tmp_path)


def test_a_value_cannot_end_a_quoted_here_document(tmp_path: Path) -> None:
    line = f"cat <<'EOF'\nE{V}\nEOF"
    assert run(line, "$HOME", tmp_path) == "E$HOME\n"
    with pytest.raises(ExpressionError, match="end the here-document"):
        run(line, "OF\ntouch hit", tmp_path)


@pytest.mark.parametrize(
    ("command", "value", "expected"),
    [
        (["bash", "-c", "echo {1..§}"], 3, "1 2 3"),
        ("echo {1..§}", 3, "1 2 3"),
        (["sh", "-c", "§"], "echo a | tr a b", "b"),
        (["python3", "-Sc", "print(len(§))"], ["a", "it's"], "2"),
        (["python3", "-Sc", "import §; print(1)"], "os.path", "1"),
    ],
)
def test_a_value_may_be_syntax_where_that_is_its_only_meaning(
    command, value, expected, tmp_path: Path
) -> None:
    assert run(written(command), value, tmp_path).strip() == expected


# --- random commands on real shells ---------------------------------------------------------------

SEEDS = int(os.environ.get("TITAN_QUOTING_SEEDS", "300"))
FRAGMENTS = [
    *" \t\n'\"\\`$&|;<>(){}[]*?~#!%,=-é7a",
    "$(touch hit)",
    "`touch hit`",
    "; touch hit;",
    "$x",
]
PRINTS = [
    "printf '<%s>' §",
    'printf %s "<§>"',
    "printf %s '<§>'",
    'x=; printf "<%s>" $x§',
    'x=; printf %s "<$x§>"',
    'x=§; printf %s "<$x>"',
    'x=; printf %s "<${x:-§}>"',
    'x=; printf "<%s>" ${x:-§}',
    'x=; printf %s "<${x:-"§"}>"',
    'x=§§; printf %s "<${x#§}>"',
    "printf '<%s>' §</dev/null",
    "head -c -1 <<E\n<§>\nE",
    "x=; head -c -1 <<E\n<$x§>\nE",
    "x=; head -c -1 <<E\n<${x:-§}>\nE",
    "head -c -1 <<'E'\n<§>\nE",
]
CONTEXTS = [
    "%s",
    "# it's \"§\n%s",
    "f() { %s\n}; f",
    "( %s\n)",
    "if true; then %s\nfi",
    "case a in b|c) ;; a) %s\n;; esac",
    "case § in (§) %s\nesac",
    'printf %%s "$( %s\n)"',
    ': \\\' $((1 << 2)) "${#x}" a#b; %s',
]


def escaped(text: str, special: str) -> str:
    return re.sub(f"([\\\\{special}])", r"\\\1", text)


def random_shell(rng: random.Random) -> str:
    wrapper = rng.choice(["", "", "timeout 60 ", "env -i ", "env A=1 nice -n 1 "])
    return wrapper + rng.choice(["dash", "/bin/sh -e", "bash --norc", "bash --norc -eo pipefail"])


def random_script(rng: random.Random, depth: int) -> str:
    if not depth:
        return rng.choice(CONTEXTS) % rng.choice(PRINTS)
    inner, shell, end = random_script(rng, depth - 1), random_shell(rng), f"END{depth}"
    word = rng.choice([shlex.quote(inner), '"' + escaped(inner, '$`"') + '"'])
    forms = [
        inner,
        f"{shell} -c {word}",
        f"{shell} -fc \\\n {word} name",
        f"eval {word}",
        f"{shell} <<{end}\n{escaped(inner, '$`')}\n{end}",
        f"cat <<'{end}' | {shell}\n{inner}\n{end}",
        f'y=`{escaped(inner, "$`")}\n`; printf %s "$y"',
    ]
    return rng.choice(CONTEXTS) % rng.choice(forms)


@pytest.mark.skipif(not shutil.which("dash"), reason="dash is not installed")
def test_random_values_survive_random_commands_in_every_form(tmp_path: Path) -> None:
    for seed in range(SEEDS):
        rng = random.Random(seed)
        value = "".join(rng.choices(FRAGMENTS, k=rng.choice([0, 1, 3, 12])))
        script = random_script(rng, rng.randrange(4))
        command = rng.choice([script, [*random_shell(rng).split(), "-c", script]])
        is_each = rng.random() < 0.3
        spec = declared(written(command, "{}" if is_each else V), split_at=rng.randint(1, 8))
        if is_each:
            (spec,) = copies(spec, [("1", value.encode())])
        job = with_value(spec, value, for_people=rng.random() < 0.2)
        found = output_of(job, tmp_path, shell=rng.choice(["bash", "dash"]))
        assert found == f"<{value}>", (seed, command)


def test_any_text_is_parsed_or_refused() -> None:
    """The state machine parses commands, so no other exception may escape."""
    words = [
        "sh -c ",
        "python -c",
        "perl -e",
        "node -e ",
        "eval ",
        "ssh ",
        "su ",
        "echo ",
        "case ",
        "esac",
    ]
    tokens = [
        *FRAGMENTS,
        *words,
        "<<E\n",
        "\nE\n",
        "${",
        "$((",
        "[[ ",
        "]]",
        "a[",
        "]=",
        "$'",
        *[V] * 8,
    ]
    rng = random.Random(0)
    texts = ["".join(rng.choices(tokens, k=rng.randrange(25))) for _ in range(3 * SEEDS)]
    for text in texts + [one * 500 + V for one in ("$(", "${x:-", "eval ", "a=(", "$((", '"$(')]:
        for command in (text, ["sh", "-c", text], ["python", "-c", text]):
            with suppress(ExpressionError):
                with_value(declared(command), "a b")
