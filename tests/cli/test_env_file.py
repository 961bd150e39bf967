"""Files of variables: what is taken, and that an error never shows a value."""

from __future__ import annotations

from pathlib import Path

import pytest

from titan.cli.servers.up import _warn
from titan.errors import UserError
from titan.pipeline_file.env_files import read_env_file


def test_a_file_of_variables_is_read_as_people_write_them(tmp_path: Path) -> None:
    path = tmp_path / ".env"
    path.write_text("# keys\n\nexport A=1\nB = 'x y=z'\nC=\nD=\"\"\nE\nF=it's\n")
    found = read_env_file(path, around={"E": "around"}, warn=_warn)
    assert found == {"A": "1", "B": "x y=z", "C": "", "D": "", "E": "around", "F": "it's"}


def test_a_colon_is_an_equals_sign_but_not_inside_a_value(tmp_path: Path) -> None:
    path = tmp_path / ".env"
    path.write_text("A: x=y\nexport B :'$A'\nC=\"1\nD: 2\"\nE: '3\nF: 4'\nG=h:1\nH:\n")
    found = read_env_file(path, around={}, warn=pytest.fail)
    assert found == {"A": "x=y", "B": "$A", "C": "1\nD: 2", "E": "3\nF: 4", "G": "h:1", "H": ""}


def test_the_shell_comes_before_earlier_lines_and_may_lack_a_bare_name(tmp_path: Path) -> None:
    path = tmp_path / ".env"
    path.write_text("A=file\nB=$A\nMISSING\n")
    assert read_env_file(path, around={"A": "shell"}, warn=pytest.fail) == {
        "A": "file",
        "B": "shell",
    }


@pytest.mark.parametrize("line", ["hunter2 x=1", "A-B=hunter2", "TITAN_X=hunter2", "hunter2!"])
def test_a_wrong_line_is_named_by_its_number(tmp_path: Path, line: str) -> None:
    path = tmp_path / ".env"
    path.write_text(f"A=1\n{line}\n")
    with pytest.raises(UserError, match="line 2") as wrong:
        read_env_file(path, around={}, warn=_warn)
    assert "hunter2" not in str(wrong.value)


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("postgres://$HOST/shop", "postgres://db/shop"),
        ("pa$$word", "pa$word"),
        ("$$$HOST", "$db"),
        ("5$ or $1 or $", "5$ or $1 or $"),
        (r'"a\$b \\$HOST"', r"a$b \db"),
        ("'$HOST $$'", "$HOST $$"),
        ("${HOST:?is needed}", "db"),
        ("${EMPTY?is needed}", ""),
        ("${EMPTY:-5} ${EMPTY-5} ${OTHER-5}", "5  5"),
        ("${HOST:+a} ${EMPTY:+b} ${EMPTY+c} ${OTHER+d}", "a  c "),
        ("${OTHER:-${HOST}}/${HOST}", "db/db"),
        ("${HOST:-${OTHER:?unused}}", "db"),
        ('${OTHER:-{"a": 1}}', '{"a": 1}'),
    ],
)
def test_variables_are_expanded_as_by_compose(tmp_path: Path, written: str, value: str) -> None:
    path = tmp_path / ".env"
    path.write_text(f"HOST=db\nEMPTY=\nA={written}\n")
    assert read_env_file(path, around={}, warn=pytest.fail)["A"] == value


@pytest.mark.parametrize(
    "written", ["${OTHER:?hunter2}", "${EMPTY:?}", "${hunter2", "${hunter2 x}", "${OTHER:-" * 500]
)
def test_a_variable_that_compose_refuses_is_refused(tmp_path: Path, written: str) -> None:
    path = tmp_path / ".env"
    path.write_text(f"EMPTY=\nA={written}\n")
    with pytest.raises(UserError, match="line 2") as wrong:
        read_env_file(path, around={}, warn=pytest.fail)
    assert "hunter2" not in str(wrong.value)


@pytest.mark.parametrize("start", ["A=", "export A = ", "A: "])
@pytest.mark.parametrize(
    "text", [r"\\files\reports", r"a\\\\b", r"a\\", r"\n\t\"\$A", "a\\\\\nb", r"^\\d+ # \\"]
)
def test_single_quotes_are_literal(tmp_path: Path, start: str, text: str) -> None:
    path = tmp_path / ".env"
    path.write_text(f"{start}'{text}' # \\\\\nB='it\\'s \\\\\\''\n")
    assert read_env_file(path, around={}, warn=pytest.fail) == {"A": text, "B": r"it's \\'"}


@pytest.mark.parametrize("form", ["$A", "${A}", "${A:-x}", "${A?}", "${NO:-$A}", "${A:+${A}}"])
@pytest.mark.parametrize("shape", ["one line", "many lines", "growing"])
def test_expansion_stops_at_the_size_of_a_job(tmp_path: Path, form: str, shape: str) -> None:
    lines = {
        "one line": f"B={form * 70}\n",
        "many lines": "".join(f"B{n}={form}\n" for n in range(70)),
        "growing": f"A={form * 10}\n" * 3,
    }
    path = tmp_path / ".env"
    path.write_text(f"A={'x' * 1024}\n{lines[shape]}")
    with pytest.raises(UserError, match=r"line \d+ .* more than 65536 characters"):
        read_env_file(path, around={}, warn=pytest.fail)
    path.write_text(f"A={'x' * 1024}\nB={form * 64}\nC={'y' * 70_000}\n")
    assert len(read_env_file(path, around={}, warn=pytest.fail)["B"]) == 65_536
