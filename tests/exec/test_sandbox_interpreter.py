"""A sandboxed job cannot have the worker run one of its files as `python:`."""

import sys
from pathlib import Path

import pytest

from titan.exec.attempt_errors import CannotStart
from titan.exec.isolation.sandbox import Sandbox


def test_only_installed_interpreters_are_accepted(tmp_path):
    sandbox = Sandbox("bwrap", binds=(), data_dir=tmp_path)
    (tmp_path / "bundles").mkdir()
    (tmp_path / "bundles" / "script").touch()
    (tmp_path / "bundles" / "python").symlink_to(sys.executable)
    (tmp_path / "link").symlink_to(tmp_path / "bundles" / "script")
    sandbox.check_interpreter(Path(sys.executable))
    for name in ("bundles/script", "bundles/python", "link"):
        with pytest.raises(CannotStart, match="inside the job directories"):
            sandbox.check_interpreter(tmp_path / name)
