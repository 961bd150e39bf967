"""A module that another thread is still importing does not count as loaded."""

import importlib
import sys
import threading
from types import SimpleNamespace

from titan.common.loaded_modules import loaded_module


def test_a_module_is_loaded_only_once_its_import_has_ended(tmp_path, monkeypatch):
    gate = SimpleNamespace(begun=threading.Event(), may_end=threading.Event())
    (tmp_path / "slow_one.py").write_text(
        "import gate\ngate.begun.set()\ngate.may_end.wait()\nX = 1"
    )
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "gate", gate)
    assert loaded_module("slow_one") is None
    thread = threading.Thread(target=importlib.import_module, args=["slow_one"])
    thread.start()
    gate.begun.wait()
    meanwhile = "slow_one" in sys.modules, loaded_module("slow_one")
    gate.may_end.set()
    thread.join()
    assert (meanwhile, loaded_module("slow_one").X) == ((True, None), 1)
    del sys.modules["slow_one"]
