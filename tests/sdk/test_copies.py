"""`{}` in a job that is copied for each item: always one argument, never code."""

from __future__ import annotations

import os
import subprocess

import pytest

from titan.errors import InvalidSpec
from titan.sdk import TitanJob
from titan.sdk.jobs.copies import copies
from titan.spec.model import JobSpec

ODD = (
    b"plain",
    b"a b",
    b"it's",
    b'"',
    b"$(echo x)`id`",
    b"-n",
    b"a\nb",
    b"*",
    b"\\",
    b"\xff",
    b"{}",
    b"",
)


def made(item: bytes, **how: object) -> JobSpec:
    spec = TitanJob("x", **how).to_spec()  # type: ignore[arg-type]
    (copy,) = copies(spec, [("7", item)])
    assert copy.id == "x.7"
    return copy


def printed(spec: JobSpec) -> bytes:
    """What the job prints, started as a worker does it."""
    argv = [b"bash", b"-c", spec.shell, b"titan"] if spec.shell else list(spec.argv)
    return subprocess.run(
        [*argv, *spec.args], env=os.environ | spec.env, capture_output=True, check=True
    ).stdout


@pytest.mark.parametrize(
    "line",
    [
        "printf %s {}",
        'printf %s "{}"',
        "printf %s '{}'",
        'printf %s "$(printf %s {})"',
        'printf %s "$(printf %s "{}")"',
        'x=`printf %s {}`; printf %s "$x"',
        "printf %s {} # don't\n",
        "true \\' && printf %s {}",
        "(printf %s {})",
        "f() { printf %s {}; }; f",
        "cd . && printf %s # the item comes last\n",
        ": '$1'; printf %s 2>/dev/null",
        'printf %s "$1"',
        'f() { printf %s "$2"; }; f -v {}',
    ],
)
def test_in_a_line_for_bash_an_item_is_one_argument(line: str) -> None:
    for item in ODD:
        kept = item.rstrip(b"\n") if "`" in line or "$(" in line else item
        assert printed(made(item, command=line)) == kept, item


def test_the_line_of_bash_c_is_treated_so_too() -> None:
    for item in ODD:
        assert printed(made(item, command=["bash", "-c", 'printf "%s|" "{}"'])) == item + b"|"
        more = ["bash", "-c", "printf '%s|' $0 $1 {}", "a", "b"]
        assert printed(made(item, command=more)) == b"a|b|" + item + b"|"


def test_an_item_comes_last_unless_it_has_a_place() -> None:
    assert made(b"i", command=["tar", "-tf"]).args == (b"i",)
    assert made(b"i", command=["cp", "{}", "{}.bak"]).argv == (b"cp", b"i", b"i.bak")
    assert made(b"i", command=["cp", "{}"]).args == ()
    assert made(b"i", command=["sh", "x.sh"], args=["-v"]).args == (b"-v", b"i")
    by_env = made(b"5", command=["simulate"], env={"SEED": "{}"})
    assert (by_env.args, by_env.env) == ((), {"SEED": "5"})


def test_what_bash_evaluates_has_to_be_a_number() -> None:
    assert printed(made(b"4", command="echo $(( {} * 2 ))")) == b"8\n"
    assert printed(made(b"010", command="echo {} $(( {} * 2 ))")) == b"010 20\n"
    with pytest.raises(InvalidSpec, match="has to be a number"):
        made(b"a[$(id)]", command="echo $(( {} * 2 ))")
    with pytest.raises(InvalidSpec, match="code"):
        made(b"x", command="python3 -c 'print({})'")


def test_an_item_is_no_expression() -> None:
    made_of = made(b"${{ run.name }}", command=["echo", "${{ run.id }}", "{}"])
    assert made_of.argv == (b"echo", b"${{ run.id }}", b"$${{ run.name }}")
    assert made(b"${{ run.id }}", command=["echo"]).args == (b"${{ run.id }}",)


def test_a_script_without_a_place_for_the_item_is_refused() -> None:
    with pytest.raises(InvalidSpec, match="does not use the item"):
        made(b"i", command="if true; then wc -l; fi")


def test_parts_of_a_path_have_placeholders() -> None:
    line = "printf '%s|' {.} {/} {//} {/.}"
    copy = made(b"in.d/a b.png", command=line, artifacts={"out": ["{/.}.jpg"]})
    assert printed(copy) == b"in.d/a b|a b.png|in.d|a b|"
    assert copy.artifacts_out == ("a b.jpg",)


@pytest.mark.parametrize("shell", [["sh", "-c"], ["timeout", "60", "bash", "-ec"]])
@pytest.mark.parametrize("script", ["cd . && printf %s", 'printf %s "$1"', 'printf %s "$0"'])
def test_sh_c_without_a_placeholder_gets_the_item(shell: list[str], script: str) -> None:
    assert printed(made(b"it's $(a)", command=[*shell, script])) == b"it's $(a)"
