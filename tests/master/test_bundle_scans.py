"""Which changes of a project reach a cache key."""

from __future__ import annotations

import io
import os
import tarfile
import zipfile
import zlib

import pytest

from titan.api.cache import ScanRequest
from titan.errors import InvalidSpec, LimitExceeded
from titan.master.blobs.scanning import BundleIndex
from titan.pipeline_file.written_form import job_form
from titan.project.bundle import bundle_files, bundle_project
from titan.sdk import TitanJob, task
from titan.spec.model import Call

FILES = {"src/a.c": b"1", "build.sh": b"1", "README.md": b"1"}


def scan_bundle(archive, request):
    return BundleIndex(archive).scan(request)


def as_tar(files):
    with bundle_files(files) as bundle:
        return io.BytesIO(bundle.rewind().read())


def as_zip(files):
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return data


@pytest.mark.parametrize("pack", [as_tar, as_zip])
def test_only_selected_files_and_the_jobs_code_count(pack):
    def key(changes):
        return scan_bundle(pack(FILES | changes), ScanRequest("", ("src",), ("build.sh",))).files

    assert key({}) == key({"README.md": b"2"})
    assert key({}) not in [key({name: b"2"}) for name in ("src/a.c", "src/new.c", "build.sh")]
    assert scan_bundle(pack(FILES), ScanRequest("", ("src", "*.lock"))).unmatched == "*.lock"


@pytest.mark.parametrize(
    ("patterns", "command", "changed", "counts"),
    [
        (("src",), "make", "Makefile", True),
        (("src",), "make", "rules/c.mk", True),
        (("src",), "npm", "package.json", True),
        (("src",), "cc", "Makefile", False),
        (("src", "pyproject.toml"), "sh", ".git/packed-refs", True),
        (("src",), "sh", ".git/packed-refs", False),
    ],
)
def test_what_a_tool_reads_without_being_told_counts(patterns, command, changed, counts):
    files, request = FILES | {"pyproject.toml": b"hatch-vcs"}, ScanRequest("", patterns, (command,))
    one, other = (scan_bundle(as_zip(files | {changed: it}), request).files for it in (b"1", b"2"))
    assert (one != other) == counts


@pytest.mark.parametrize("pattern", ["link", "link/a", "*/a", "**/a"])
def test_behind_a_link_everything_counts(tmp_path, pattern):
    (tmp_path / "deep/real").mkdir(parents=True)
    (tmp_path / "deep/real/a").write_text("1")
    (tmp_path / "link").symlink_to("deep/real")
    with bundle_project(tmp_path) as bundle:
        scan = scan_bundle(io.BytesIO(bundle.rewind().read()), ScanRequest("", (pattern,)))
    assert (scan.files, scan.unmatched) == (b"", "")


def test_tasks_take_the_cache_and_the_other_job_options():
    options = {"cache": {"for": 60, "files": ["src"]}, "on_oom": "x2", "stop_timeout": "5s"}
    options |= {"preemptible": True, "retries": 1, "resources": {"memory": "100MiB"}}
    spec = task(**options)(as_zip).spec("f", Call("m", "f"), ())
    assert options.items() <= job_form(spec).items()


@pytest.mark.parametrize(
    "cache", [{"files": ["a"]}, {"for": 1, "file": "a"}, {"for": 1, "files": "../a"}]
)
def test_a_malformed_cache_is_refused(cache):
    with pytest.raises(InvalidSpec, match="cache"):
        TitanJob("a", command="true", cache=cache)


@pytest.mark.parametrize(
    ("command", "path"),
    [
        ("cd web && node build.js", "web/build.js"),
        ("cd web && ../build.sh", "build.sh"),
        ("sh $PWD/build.sh", "build.sh"),
        ("python -m app.train", "src/app/train.py"),
        ("python -m app", "app/__main__.py"),
    ],
)
def test_the_script_counts_however_the_command_names_it(command, path):
    request = ScanRequest("", ("README.md",), tuple(command.split()))
    old, new = (scan_bundle(as_tar(FILES | {path: text}), request).files for text in (b"1", b"2"))
    assert old != new


@pytest.mark.parametrize(
    "name", ["deps/base.txt", "deps/pins.txt", "libs/a/pyproject.toml", "a.py.lock", "uv.toml"]
)
def test_whatever_an_environment_is_built_from_counts(name):
    files = FILES | {
        "requirements.txt": "-r deps/base.txt\r\n".encode("utf-16"),
        "deps/base.txt": b"--constraint=pins.txt\n-r base.txt\n",
        "deps/pins.txt": b"",
    }

    def key(changes):
        request = ScanRequest("", ("src",), has_environment=True)
        return scan_bundle(as_tar(files | changes), request).files

    assert key({}) == key({"notes.txt": b"2"}) != key({name: b"2"})


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        ("d/*.txt", ["d/a b.txt", "d/b.txt"]),
        ("./d/*", ["d/a b.txt", "d/b.txt"]),
        ("d/.*", ["d/.hidden.txt"]),
        ("**/c.txt", ["d/sub/c.txt"]),
        ("d/**", ["d/a b.txt", "d/b.txt", "d/sub/c.txt"]),
        ("d/*/", ["d/sub"]),
        ("*.txt", None),
        ("../*", None),
    ],
)
def test_a_glob_lists_whole_matches_in_order(pattern, expected):
    names = ("d/b.txt", "d/a b.txt", "d/.hidden.txt", "d/sub/c.txt")
    scan = scan_bundle(as_tar(dict.fromkeys(names, b"")), ScanRequest("", glob=pattern))
    assert (None if scan.problem else zlib.decompress(scan.paths).decode().split("\0")) == expected


def test_a_link_keeps_its_text_unless_that_leaves_the_project(tmp_path):
    root = tmp_path / "project"
    (root / "releases/v2/bin").mkdir(parents=True)
    kept = {"now": "releases/v2/bin", "conf": "now/../conf", "dot": "./conf", "slash": "releases/"}
    changed = {"around": "../project/dot", "whole": f"{root}/now/../x", "out": "../a"}
    for name, text in {**kept, **changed, "far": "out/../b"}.items():
        os.symlink(text, root / name)  # noqa: PTH211
    with bundle_project(root) as bundle, tarfile.open(fileobj=bundle.rewind()) as archive:
        found = {one.name: one.linkname for one in archive if one.issym()}
    outside = {"out": f"{tmp_path}/a", "far": f"{tmp_path}/b"}
    assert found == {**kept, "around": "dot", "whole": "releases/v2/x", **outside}


def test_no_scan_claims_that_code_ignores_the_time_its_position_or_the_parameters():
    found = scan_bundle(as_tar({"lib.py": b"print(1)"}), ScanRequest("", patterns=("lib.py",)))
    assert found.files
    assert (found.reads_scheduled_time, found.ignores_position, found.ignores_parameters) == (
        True,
        False,
        False,
    )


def test_a_header_that_claims_gigabytes_is_refused_unread():
    header = tarfile.TarInfo("paxheader")
    header.type, header.size = tarfile.XHDTYPE, 2**32
    archive = io.BytesIO(header.tobuf(tarfile.GNU_FORMAT) + bytes(10_000))
    with pytest.raises(LimitExceeded):
        scan_bundle(archive, ScanRequest("", ("src",)))
