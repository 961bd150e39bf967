"""Bundle scans: what cache keys and globs need to know of a project. Handlers: `titan/fsm/inputs`."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.api.base import Command
from titan.api.rules import LEADER_ONLY
from titan.ids import Digest
from titan.spec.versions import Since8, Since9, Since10, Since13


class ScanRequest(msgspec.Struct, frozen=True, array_like=True):
    """Which files of a bundle count. If `patterns` is None, all do."""

    since: ClassVar[int] = 7
    bundle: Digest
    patterns: tuple[str, ...] | None = None
    code: tuple[str, ...] = ()  # paths that count too if they exist
    has_environment: bool = False  # so does every file that may declare dependencies
    glob: Since8[str] = ""  # instead: list the paths that this pattern of a `foreach` matches
    # Instead: compare what `patterns` select with the artifacts of this cache entry, by key and end time.
    result: Since9[tuple[str, int] | None] = None
    ignores_tools: Since10[bool] = False  # a word of `code` such as `make` adds no further files
    is_output: Since13[bool] = False  # instead: `bundle` is the large output that a `foreach` reads


class BundleScan(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of a scan. The defaults are the safe result for a bundle that cannot be read."""

    since: ClassVar[int] = 7
    files: bytes = b""  # digest of the selected files; empty: the whole bundle counts
    unmatched: str = ""  # a pattern that selects nothing
    # Only stored scans set this and the four fields about code below. Apply reads them for jobs of
    # editions 1 and 2, and their defaults cost at most a cache miss.
    reads_scheduled_time: bool = True  # or the date or interval of its run
    # The answer to `glob`: paths, separated by NUL and compressed by zlib, or why they are no list.
    # For `is_output`, it is that output, compressed.
    paths: Since8[bytes] = b""
    problem: Since8[str] = ""
    ignores_position: Since8[bool] = False  # no file may read the index of a foreach instance
    starts_programs: Since8[bool] = False  # which may read any variable
    tests_read_position: Since8[bool] = False  # test folders may, which no other code reaches
    ignores_parameters: Since8[bool] = False  # no file may read a parameter of the run
    fits_result: Since9[bool] = False  # the files that its job did not write are the same


class RecordScan(Command, frozen=True, kw_only=True, tag="cache.scan"):
    """The leader has read a bundle. Has no effect unless the scan is pending."""

    rules = LEADER_ONLY
    since: ClassVar[int] = 7
    key: str
    scan: BundleScan
