"""Long transfers show one line on a terminal, and nothing elsewhere."""

import io
import os
import pty
import sys

from titan.common import progress
from titan.limits import MIB


def transfer():
    with progress.shown("Uploading", total_bytes=4 * MIB), progress.shown("A part") as part:
        part.reading(io.BytesIO(bytes(MIB))).read()


def test_nested_transfers_share_one_line_that_is_erased(monkeypatch):
    monkeypatch.setattr(progress, "QUIET_S", 0)
    monkeypatch.setenv("TERM", "xterm")
    screen, device = pty.openpty()
    with open(device, "w") as terminal, monkeypatch.context() as patch:
        patch.setattr(sys, "stderr", terminal)
        transfer()
        text = ""
        while text.count("\r\x1b[K") < 2:
            text += os.read(screen, 4096).decode()
    os.close(screen)
    assert text.startswith("\r\x1b[KUploading  [#####---------------]  1.0/4.0 MiB")
    assert text.endswith("MiB/s\r\x1b[K")


def test_a_pipe_gets_nothing(monkeypatch, capsys):
    monkeypatch.setattr(progress, "QUIET_S", 0)
    transfer()
    assert capsys.readouterr() == ("", "")
