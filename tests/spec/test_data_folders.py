"""Titan's own data never travels: not with a project, not as an artifact, not in a checkpoint."""

from __future__ import annotations

from pathlib import Path

import pytest

from titan.cli.local import quiet_ports
from titan.cli.servers.up import remembered_ports
from titan.errors import UserError
from titan.exec.datadir import DataDir
from titan.files.data_folders import entries, is_only_data, mark
from titan.files.fileset import Incomplete, find, look_at
from titan.ids import new_master_id
from titan.master.peers.identity import Identity, save_identity
from titan.project.bundle import bundle_project


def put(path: Path, text: str = "x") -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def released(home: Path) -> None:
    """What `titan up` of the first version leaves: no marks."""
    put(home / "ports.json")
    for name in ("master-1", "master-2"):
        put(home / f"{name}.log")
        for file in (
            "identity.json",
            "peers.json",
            "raft/log",
            "blobs/ab/abc",
            "history/index",
            "launched/l/data/x",
        ):
            put(home / name / file)
    put(home / "worker-1.log")
    for file in ("worker-id", "lock", "outbox", "logs/1", "work/1/cwd/x", "bundles/b/size"):
        put(home / "worker-1" / file)


def names(project: Path) -> set[str]:
    with bundle_project(project) as bundle:
        return set(bundle.names)


def test_data_stays_at_home_wherever_it_lies_and_whoever_made_it(tmp_path: Path) -> None:
    put(tmp_path / "main.py")
    released(tmp_path / "state")
    put(tmp_path / "deep" / "er" / "master" / "identity.json")
    put(tmp_path / "deep" / "er" / "master" / "raft" / "log")
    for file in ("roots.pem", "certificate-and-key.pem", "masters"):
        put(tmp_path / ".config" / "titan" / "clusters" / "c" / file)
    [(port, http_port)] = quiet_ports(1)
    remembered_ports(tmp_path / "new", 1, port=port, http_port=http_port)
    DataDir(tmp_path / "a worker").close()
    master = tmp_path / "a master"
    master.mkdir()
    save_identity(master, Identity(member_id=new_master_id(), address="127.0.0.1:1"))
    assert names(tmp_path) == {"main.py"}
    assert [one.path for one in find(tmp_path, ["**"]) if not one.is_folder] == ["main.py"]
    assert [path for path, one in look_at(tmp_path).items() if one.seen.size >= 0] == ["main.py"]


def test_files_beside_the_data_travel_when_they_are_the_project(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    released(tmp_path)
    put(tmp_path / "pipeline.yaml")
    put(tmp_path / "sub" / "notes.txt")
    DataDir(tmp_path / "sub").close()
    assert names(tmp_path) == {"pipeline.yaml"}
    assert "sub contains Titan's data: other files in it" in caplog.text
    assert names(tmp_path / "sub") == {"notes.txt"}


def test_a_marked_folder_can_become_a_project(tmp_path: Path) -> None:
    mark(tmp_path)
    with pytest.raises(UserError, match="own data"):
        bundle_project(tmp_path)
    put(tmp_path / "pipeline.yaml")
    assert names(tmp_path) >= {"pipeline.yaml"}


def test_what_a_later_version_keeps_in_its_data_stays_too(tmp_path: Path) -> None:
    put(tmp_path / "main.py")
    mark_of_later = tmp_path / "state"
    mark_of_later.mkdir()
    mark(mark_of_later)
    put(mark_of_later / "unheard-of" / "private.key")
    put(tmp_path / "old" / "identity.json")
    put(tmp_path / "old" / "raft" / "log")
    put(tmp_path / "old" / "unheard-of.key")
    assert names(tmp_path) == {"main.py"}
    for pattern in ("**/*.key", "state", "state/unheard-of/private.key", "old/*"):
        with pytest.raises(Incomplete, match="no file matches"):
            find(tmp_path, [pattern])


def test_every_folder_of_a_worker_is_known_as_its_data(tmp_path: Path) -> None:
    data = DataDir(tmp_path)
    data.close()
    for name, value in vars(DataDir).items():
        if isinstance(value, property):
            getattr(data, name).mkdir(parents=True, exist_ok=True)
    assert entries(tmp_path, is_top=True) == []


def test_a_data_directory_that_cannot_be_listed_has_nothing_else(tmp_path, monkeypatch):
    """A job of `--run-as` passes through its worker's when it looks for the root of its project."""
    mark(tmp_path)

    def refuse(_folder):
        raise PermissionError

    with monkeypatch.context() as patch:
        patch.setattr("os.scandir", refuse)
        assert is_only_data(tmp_path)
