"""The warning about an uploaded `.env` comes once per project, whichever process uploads it."""

import pytest

from titan.common.user_log import warn_once
from titan.project.bundle import bundle_project


@pytest.fixture
def warns(tmp_path, stat_indexes, caplog):
    def upload(name):
        (tmp_path / name).mkdir(exist_ok=True)
        (tmp_path / name / ".env").write_text("A=1")
        warn_once.cache_clear()  # as in a new process
        caplog.clear()
        with bundle_project(tmp_path / name):
            return "[env_file]" in caplog.text

    return upload


def test_each_project_gets_one_warning(warns):
    assert [warns(name) for name in "aabab"] == [True, False, True, False, False]


def test_a_silenced_warning_does_not_count(warns, monkeypatch):
    monkeypatch.setenv("TITAN_SILENCE", "env_file")
    assert not warns("a")
    monkeypatch.delenv("TITAN_SILENCE")
    assert warns("a")


@pytest.mark.parametrize("cache", ["a/cache", "a-file"])
def test_without_a_usable_cache_each_process_warns(warns, cache, tmp_path, monkeypatch):
    (tmp_path / "a-file").touch()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / cache))
    assert [warns("a"), warns("a")] == [True, True]
