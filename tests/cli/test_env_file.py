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


@pytest.mark.parametrize("line", ["hunter2 x=1", "A-B=hunter2", "TITAN_X=hunter2", "MISSING"])
def test_a_wrong_line_is_named_by_its_number(tmp_path: Path, line: str) -> None:
    path = tmp_path / ".env"
    path.write_text(f"A=1\n{line}\n")
    with pytest.raises(UserError, match="line 2") as wrong:
        read_env_file(path, around={}, warn=_warn)
    assert "hunter2" not in str(wrong.value)
