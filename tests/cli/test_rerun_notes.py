"""What `titan rerun --code` says about the results that it keeps."""

from types import SimpleNamespace

from titan.cli.control.rerun import _note_kept


def test_a_decided_gate_is_not_offered_for_a_rerun(capsys):
    gate = SimpleNamespace(id="approve-refund", state="COMPLETED", decisions=("approve",))
    _note_kept([gate])
    assert capsys.readouterr().err == ""
    _note_kept([gate, SimpleNamespace(id="extract", state="COMPLETED", decisions=())])
    said = capsys.readouterr().err
    assert ("extract" in said, gate.id in said) == (True, False)
