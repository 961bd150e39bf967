"""Builds the files of a release into dist/, with their checksums. Publishes nothing.

make release

Everything is built from a copy of the files that git tracks, so nothing else in the clone is released.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Final

import uv
import yaml

from titan import __version__
from titan.api.commands import VERSION
from tools import build_deb
from tools.build_deb import ROOT, said

WORK: Final = ROOT / "build/release"
CHART: Final = "deploy/helm/titan"


def main() -> None:
    shutil.rmtree(WORK, ignore_errors=True)
    source = WORK / "source"
    copy_tracked(source)
    check_versions(source)
    check_recorded(source)
    build_files(source, dist=ROOT / "dist")


def build_files(source: Path, *, dist: Path) -> None:
    """Replaces `dist` only when all files are built."""
    if shutil.which("helm") is None:
        sys.exit("error: there is no helm\nhint: conda-forge has it as kubernetes-helm")
    made = source.with_name("built")
    # uv builds the wheel from the source distribution, which shows that the latter is complete.
    build = [uv.find_uv_bin(), "build", "--no-create-gitignore", "--python", sys.executable]
    said(*build, "--out-dir", str(made), str(source))
    build_deb.build(next(made.glob("*.whl")), into=made)
    said("helm", "package", str(source / CHART), "--destination", str(made))
    _pack_manual(source, into=made)
    sums = "".join(
        f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n"
        for file in sorted(made.iterdir())
    )
    (made / "SHA256SUMS").write_text(sums)
    shutil.rmtree(dist, ignore_errors=True)
    shutil.move(made, dist)
    print(f"{sums}These files and SHA256SUMS are in {dist}")


def check_versions(source: Path) -> None:
    """Exits unless the chart and the changelog are for this version."""
    chart = yaml.safe_load((source / CHART / "Chart.yaml").read_text())
    for field in ("version", "appVersion"):
        if chart[field] != __version__:
            sys.exit(f"error: {CHART}/Chart.yaml has {field} {chart[field]}, not {__version__}")
    if f"\n## {__version__} " not in (source / "CHANGELOG.md").read_text():
        sys.exit(f"error: CHANGELOG.md has no section for {__version__}")


def check_recorded(source: Path) -> None:
    """Exits unless the cluster version is recorded, so that later releases are tested against it."""
    fields = json.loads((source / "tests/wire/fields.json").read_text())
    has_logs = (source / f"tests/golden/v{VERSION}/expected.json").exists()
    if not has_logs or fields["version"] != VERSION:
        sys.exit(
            f"error: cluster version {VERSION} is not recorded\n"
            "hint: run `python -m tests.golden.record` and `python -m tests.wire.test_fields`, "
            "and commit their files"
        )


def copy_tracked(source: Path) -> None:
    for name in filter(None, said("git", "-C", str(ROOT), "ls-files", "-z").split("\0")):
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(ROOT / name, source / name, follow_symlinks=False)


def _pack_manual(source: Path, *, into: Path) -> None:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"  # ruff formats the signatures
    subprocess.run(
        [sys.executable, "-m", "mkdocs", "build", "--site-dir", str(WORK / "site")],
        cwd=source, env={**os.environ, "PATH": path, "NO_MKDOCS_2_WARNING": "1"}, check=True,
    )  # fmt: skip
    name = f"titan-docs-{__version__}"
    with tarfile.open(into / f"{name}.tar.gz", "w:gz") as archive:
        archive.add(WORK / "site", name, filter=_without_owner)


def _without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return member


if __name__ == "__main__":
    main()
