"""In editions 1 and 2, a call gets the globals that it names in evaluated text."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

REFLECTING = """
from math import sqrt
from titan.integrations.futures import TitanExecutor
from titan.sdk import task

class Model:
    def of_argument(self, text): return eval(text)

def evaluated(x): return eval(f"sqrt({x})")
def looked_up(name): return globals().get(name)
def outer(x): return evaluated(x)
def apply(model): return model.of_argument("1")

with TitanExecutor(1) as pool:
    assert SUBMIT(outer, 4).result() == 2
    SUBMIT(apply, Model()).result(), pool.submit(lambda: looked_up("a")).result()
"""


@pytest.mark.parametrize("submit", ["pool.submit", "(lambda f, x: task(f).submit(x))"])
def test_a_helper_finds_the_global_that_it_evaluates(shared, tmp_path, submit):
    (tmp_path / "a.py").write_text(REFLECTING.replace("SUBMIT", submit))
    env = os.environ | {"TITAN_MASTERS": shared.addresses[0]}
    how = {"cwd": tmp_path, "env": env, "capture_output": True, "text": True}
    done = subprocess.run([sys.executable, "a.py"], check=False, **how)
    assert (done.returncode, done.stderr) == (0, "")
