"""`edition: 2` selects safer defaults, and a file without it keeps its released meaning."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from titan.errors import InvalidSpec
from titan.exec.launch.command_line import command, command_elsewhere, setup_step
from titan.pipeline_file.loader import load_pipeline, parse_pipeline
from titan.pipeline_file.written_form import pipeline_form, to_yaml
from titan.project.bundle import bundle_project
from titan.spec.model import JobSpec
from titan.spec.problems import Problems
from titan.spec.versions import needed_version

BOX = "isolation: container, image: debian"


def jobs_in(text: str, problems: Problems | None = None) -> tuple[JobSpec, ...]:
    data = f"project: false\n{text}".encode()
    loaded = parse_pipeline(data, path=Path("p.yaml"), problems=problems, notes_edition=True)
    return loaded.spec.jobs


def job_of(line: str, *, fields: str = "", edition: int = 2) -> JobSpec:
    job = to_yaml({"command": line}).replace("\n", "\n    ")
    return jobs_in(f"edition: {edition}\ndefaults: {{{fields}}}\njobs:\n  - id: a\n    {job}")[0]


@pytest.mark.parametrize(
    ("text", "released", "second"),
    [
        ("jobs: [{id: a, command: x}]", (False, 3), (True, 0)),
        ("jobs: {a: {command: x, foreach: [1, 2]}}", (False, 3), (True, 0)),
        ("defaults: {command: x}\njobs: [{id: a}]", (False, 3), (True, 0)),
        ("defaults: {retries: 3}\njobs: [{id: a, command: x}]", (False, 3), (True, 3)),
        ("jobs: [{id: a, command: x, retries: 1, shell: bash}]", (False, 1), (True, 1)),
        ("jobs: [{id: a, command: x, retries: }]", (False, 3), (True, 0)),
        ("jobs: [{id: a, command: [x]}]", (False, 3), (False, 0)),
        ("jobs: [{id: a, command: x, type: service, port: 0}]", (False, 3), (True, 3)),
    ],
)
def test_the_edition_selects_the_defaults(
    text: str, released: tuple[bool, int], second: tuple[bool, int]
) -> None:
    for head, expected in (("", released), ("edition: 1\n", released), ("edition: 2\n", second)):
        (job,) = jobs_in(head + text)
        assert (job.strict, job.retries) == expected
        assert needed_version(job) <= 7  # it runs during an upgrade too


@pytest.mark.parametrize("value", ["4", "0", "two", "2.5", "true", "[2]", ""])
def test_an_unknown_edition_is_the_only_problem_reported(value: str) -> None:
    with pytest.raises(InvalidSpec) as raised:
        jobs_in(f"edition: {value}\njobs: [{{id: a, field_of_the_future: 1}}]")
    (problem,) = raised.value.problems
    assert "edition: must be 1, 2 or 3" in problem


def test_more_memory_for_a_retry_that_never_happens_is_refused() -> None:
    fields = "resources: {memory_mb: 100}, on_oom: x2"
    with pytest.raises(InvalidSpec, match="on_oom: needs `retries`"):
        job_of("x", fields=fields)
    assert (
        job_of("x", fields=f"{fields}, retries: 2").on_oom
        == job_of("x", fields=fields, edition=1).on_oom
    )


@pytest.mark.parametrize("fields", [BOX, "requirements: [six]", "python: python3.12"])
def test_a_program_that_needs_preparing_names_its_edition(fields: str) -> None:
    (job,) = jobs_in(f"edition: 2\njobs: [{{id: a, command: [x], {fields}}}]")
    assert (job.edition, job.retries) == (2, 0)


def test_the_written_form_keeps_the_meaning() -> None:
    jobs = jobs_in(
        f"edition: 2\njobs: [{{id: a, command: x | y, {BOX}}}, {{id: b, command: [x], retries: 3}},"
        " {id: c, type: service, port: 0, command: [x], health: {command: x | y}}]"
    )
    assert [job.edition for job in jobs] == [2, 1, 2]
    assert jobs_in(to_yaml(pipeline_form("p", jobs, parameters={}))) == jobs


@pytest.mark.parametrize(
    ("fields", "noted"),
    [
        ("command: x", ["edition"]),
        ("command: [x, '|'], retries: 0", []),
        ("command: x | y, retries: 1", ["jobs[0].command"]),
        ('command: "x\\ny", retries: 0', ["jobs[0].command"]),
        ("command: x; y, retries: 0", ["jobs[0].command"]),
        ("command: x && y || echo 'a|b', retries: 0", []),
        ('command: "set -euo pipefail\\nx | y\\nz", retries: 0', []),
        ('command: "set -e\\nx | y", retries: 0', ["jobs[0].command"]),
        ("command: x | y, shell: strict, retries: 0", []),
        (f"command: x | y, shell: strict, retries: 0, {BOX}", ["jobs[0].command"]),
        ('command: "#!/usr/bin/env python\\nx\\ny", retries: 0', []),
    ],
)
def test_validation_says_where_the_edition_matters(fields: str, noted: list[str]) -> None:
    for head, expected in (("", noted), ("edition: 1\n", []), ("edition: 2\n", [])):
        problems = Problems()
        jobs_in(f"{head}jobs: [{{id: a, {fields}}}]", problems)
        assert [one.field for one in problems.noted] == expected


@pytest.mark.parametrize(
    ("script", "is_refused"),
    [
        ("pytest && echo passed\necho done", True),
        ("cd ${DIR} 2>&1 &&\n  make | tee log\n# then\nls", True),
        ("ls\ncd x && make\n# the end", False),
        ("cd x && make || exit\nls", False),
        ("(cd x && make)\nls", False),
        ("for i in 1 2; do\n  a && b\ndone", True),
        ("if x; then\n  a && b\nfi\nls", True),
        ("if x; then a && b; elif y; then c && d; else e && f; fi", False),
        ("case $x in\n a|b) a && b;;\n *) c;;\nesac\nls", True),
        ("case $x in\n (a|b) a && b;;\n *) c && d\nesac", False),
        ("false && b; ls", True),
        ("python -c 'f()' && echo \"(ok)\"\nls", True),
        ("$PYTHON a.py && b\nls", True),
        ("{ a && b; }\nls", True),
        ("{ a && b; } | tee log\nls", False),
        ("(a && b; c)", True),
        ("(a; b) && c", True),
        ("f() { a; b; }\nf && c", True),
        ("f() { a && b; }\nfunction g {\n c && d\n}\nf\ng", False),
        ("f() { a && b; c; }\nf", True),
        ("a || b && c\nls", True),
        ("[ -f x ] && a && b\nls", True),
        ("pytest | grep -q ok && b\nls", True),
        ("x=$(a) && b\nls", True),
        ("((n > 1)) && a\n[[ a && b ]] && c\n! a && b\nx=1 && b\nls", False),
        ("[[ $a ]] && b[1]=c\nls", False),
        ("while a && b; do c; done\nfor ((;;)); do a && break; done\nls", False),
        ("until x; do a && { b; exit 0; }; done\nls", False),
        ("a && b\ncode=$?\nls", False),
        ("a && b\nls\necho $?", True),
        ("set +e\na && b\nls", False),
        ("set +e\nset -e\na && b\nls", True),
        ("fi ) done ;; && if ( {", False),
        ("cd x && serve &\nls", False),
        ("[ -f x ] && rm x\nif a && b; then c; fi\ngrep -q a b && echo found\nls", False),
        ("node <<EOF\na && b\nEOF\necho 'x\ny && z\n'\necho 'a && b' # c && d\nls", False),
    ],
)
def test_a_chain_whose_failure_the_shell_ignores_is_refused(script: str, is_refused: bool) -> None:
    jobs = f"jobs: [{{id: a, command: {json.dumps(script)}}}]"
    jobs_in(jobs)
    with pytest.raises(InvalidSpec) if is_refused else contextlib.nullcontext():
        jobs_in(f"edition: 2\n{jobs}")


def test_such_a_chain_is_refused_in_a_setup_too() -> None:
    with pytest.raises(InvalidSpec):
        job_of("ls", fields="setup: 'a && b; c'")


def ended(argv: list[bytes], *, path: str) -> tuple[int, bytes]:
    done = subprocess.run(argv, env={"PATH": path}, capture_output=True, check=False)
    return done.returncode, done.stdout


BLOCKS = [
    "echo a\nfalse\necho b",
    "cat missing | cat\necho b",
    "yes | head -1\necho b",
    "echo a | grep b\necho c",
    "echo a | grep b || true\nif ! grep -q x missing; then echo c; fi",
    "set +e +o pipefail\nfalse\nfalse | cat",
    "count() { false; echo 0; }\nrows=$(count)\necho $rows",
    "[[ -n $0 ]] && echo $# {a,b}",
]


@pytest.mark.parametrize("text", BLOCKS)
def test_a_block_ends_as_with_bash_eo_pipefail(tmp_path: Path, text: str) -> None:
    path = os.environ["PATH"]
    expected = ended(
        [b"bash", b"-eo", b"pipefail", b"-O", b"inherit_errexit", b"-c", text.encode()], path=path
    )
    here = command(job_of(text), cwd=tmp_path, env={}, python="")
    boxed = command_elsewhere(
        job_of(text, fields=BOX), cwd=tmp_path, seen=tmp_path, python="", shell=b"sh"
    )
    assert ended(here, path=path) == ended(boxed, path=path) == expected


@pytest.mark.parametrize(("month", "expected"), [("8", (0, b"9\n")), ("08", (1, b""))])
@pytest.mark.parametrize(
    "lines",
    [
        "next=$((month + 1))",
        "next=$[month + 1]",
        "all=123456789\nnext=${all:month}",
        "# no extglob\nnext=$((month + 1))",
    ],
)
@pytest.mark.parametrize(
    "head",
    ["", "shopt -s extglob\n: @(a|b)\n", "#!/bin/bash\nshopt -s expand_aliases\nalias x=':'\nx\n"],
)
def test_an_arithmetic_error_fails_a_job_and_its_setup_in_edition_2(
    tmp_path: Path, head: str, lines: str, month: str, expected
) -> None:
    text = f"{head}month={month}\n{lines}\ncat <<END\n$next\nEND"
    for job in (job_of(text), setup_step(job_of("ls", fields="setup: ls"), text.encode())):
        argv = command(job, cwd=tmp_path, env={}, python="")
        assert ended(argv, path=os.environ["PATH"]) == expected


def test_a_setup_of_edition_1_goes_on_after_an_arithmetic_error(tmp_path: Path) -> None:
    step = setup_step(job_of("ls", edition=1), b"echo took $((08 - 1))\necho done")
    argv = command(step, cwd=tmp_path, env={}, python="")
    assert ended(argv, path=os.environ["PATH"]) == (0, b"done\n")


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("ls\n! echo x | grep x\nls", [2]),
        ("if ! true; then ls; fi\n! true || ls\n! ls", []),
        ("export X=$(false)\nf() {\n  local y=`false`\n}\ndeclare z=$(false)", [1, 3, 5]),
        ("x=$(ls)\nexport x y=$(cat f || true) z=$(date)\n[[ $(ls) ]] || ls\n[ $(ls) ]", []),
        ("x=$(\n  ls $(cat missing)\n)", [2]),
        ("x=$(false)$(ls)\ny=$(false) ls", [1, 2]),
        ("ls\nfor f in $(cat missing); do ls; done", [2]),
        ("while read x; do ls; done < <(cat missing)\ncat <<E\n$(false)\nE", [1, 3]),
        ("false &\nwait\nls", [2]),
        ("false & a=$!\nls & wait $a $!", [2]),
        ("ls & a=$!\nwait $a\nwait", []),
        ("(false; ls) || exit 1\n(false; ls) || true", [1]),
        ("set +e\nexport X=$(false)\n! ls\nls", []),
        ("m=08\nshopt -s extglob\nn=$((m + 1))\nls", [3]),
    ],
)
def test_a_failure_that_bash_ignores_is_noted_with_its_line(text: str, lines: list[int]) -> None:
    for name, rest in (("command", ""), ("setup", ", command: ls")):
        problems = Problems()
        jobs_in(f"edition: 2\njobs: [{{id: a, {name}: {json.dumps(text)}{rest}}}]", problems)
        assert [int(one.message.split()[1][:-1]) for one in problems.noted] == lines


@pytest.mark.parametrize("text", ["echo a\nfalse\necho b", "echo a\nfalse | true\necho b"])
def test_no_failure_is_lost_in_an_image_without_bash(tmp_path: Path, text: str) -> None:
    shell = os.fsencode(str(shutil.which("sh")))
    job = job_of(text, fields=BOX)
    argv = command_elsewhere(job, cwd=tmp_path, seen=tmp_path, python="", shell=shell)
    code, output = ended(argv, path=str(tmp_path))
    assert code
    assert b"b" not in output
    assert output == b"a\n" or "|" in text  # a shell without pipefail refuses the pipe


def test_the_clients_of_a_service_and_a_published_port_know_their_edition(tmp_path):
    (tmp_path / "p.yaml").write_text(
        "edition: 2\nname: p\nproject: false\njobs:\n"
        "- {id: web, type: service, port: 0, image: web, network: true, command: [serve]}\n"
        "- {id: child, depends_on: [web], command: a}\n"
        "- {id: user, uses: [db], command: a}\n"
        "- {id: other, depends_on: [user], command: a}\n"
    )
    assert [job.edition for job in load_pipeline(tmp_path / "p.yaml").spec.jobs] == [2, 2, 2, 1]


def test_titanignore_can_ask_for_the_repository(tmp_path: Path) -> None:
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    (tmp_path / ".titanignore").write_text("!.git\nHEAD\n")
    with bundle_project(tmp_path) as bundle:
        assert ".git/HEAD" in bundle.names
