"""The files that an executor's calls write are named once, and can be fetched."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import titan
from titan.errors import Conflict
from titan.integrations.futures import TitanExecutor
from titan.limits import LEFT_BEHIND_FILES_MAX, MIB
from titan.sdk import TitanClient

pytestmark = pytest.mark.cluster

MANY = (
    f"os.mkdir('many'); [Path(f'many/{{n}}').touch() for n in range({LEFT_BEHIND_FILES_MAX + 1})]"
)
THREAD = "import threading, time; threading.Thread(target=time.sleep, args=(60,)).start()"


def do(executor: TitanExecutor, code: str, *, returns_bytes: int = 0) -> Any:
    def run() -> bytes:
        exec(code, {"os": os, "Path": Path})
        return bytes(returns_bytes)

    future = executor.submit(run)
    return future.exception() or len(future.result())


@pytest.mark.parametrize("options", [{}, {"isolated": True}], ids=["shared", "isolated"])
def test_written_files_are_named_once_and_can_be_downloaded(
    shared: Any, tmp_path: Path, caplog: pytest.LogCaptureFixture, options: dict[str, Any]
) -> None:
    (tmp_path / "rows").write_text("old")
    (tmp_path / "gone").touch()
    with (
        TitanClient(shared.addresses) as client,
        TitanExecutor(1, client=client, project=tmp_path, **options) as executor,
    ):
        assert do(executor, "Path('rows').read_text(); Path('t').touch(); os.remove('t')") == 0
        assert not caplog.messages
        first = "Path('rows').write_text('new'); os.remove('gone'); Path('.a').write_text('a')"
        assert do(executor, first, returns_bytes=MIB) == MIB
        (warning,) = caplog.messages
        assert ".a, rows, gone (deleted)" in warning
        assert type(do(executor, "Path('failed').write_text('f'); 1 / 0")) is ZeroDivisionError
        if not options:
            assert do(executor, f"{MANY}; {THREAD}") == 0  # its process exits at once
    with pytest.raises(Conflict, match="rows"):
        executor.download_files()
    assert ((tmp_path / "rows").read_text(), (tmp_path / ".a").exists()) == ("old", False)
    written = executor.download_files(overwrite=True)
    assert len(written) == 3 + (0 if options else LEFT_BEHIND_FILES_MAX + 1)
    assert [(tmp_path / one).read_text() for one in (".a", "rows", "failed")] == ["a", "new", "f"]
    assert caplog.messages == [warning]


def test_two_versions_of_a_file_are_not_merged(shared: Any, tmp_path: Path) -> None:
    with (
        TitanClient(shared.addresses) as client,
        TitanExecutor(1, client=client, project=tmp_path) as executor,
    ):
        for number in (1, 2):
            do(executor, f"Path('journal').write_text('{number}')")
    with pytest.raises(Conflict, match="journal"):
        executor.download_files()
    assert not list(tmp_path.iterdir())
    words = ("artifacts", "get", *executor.run_ids, str(tmp_path))
    assert asyncio.run(titan(*words, "--masters", shared.addresses[0]))[0] == 0
    assert sorted(one.read_text() for one in tmp_path.glob("*/journal")) == ["1", "2"]
