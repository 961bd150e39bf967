"""In the upload of a project whose version comes from Git, Git answers as it does in the user's folder."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from titan.files import fileset
from titan.project.bundle import bundle_project
from titan.sdk.stored_project import StoredProject

SCM = "[tool.setuptools_scm]\n"
QUESTIONS = ("describe --dirty --tags --long", "log --format=%H%cI", "symbolic-ref HEAD")


def git(folder, *words):
    who = ("-c", "user.name=a", "-c", "user.email=a@example.org")
    return subprocess.check_output(["git", *who, *words], cwd=folder, text=True)


def commit(top, *, tag):
    for words in ("init -q", "add -A", "commit -qm one", f"tag -am release {tag}"):
        git(top, *words.split())


def uploaded(project, to):
    with bundle_project(project) as bundle, to.with_suffix(".tar").open("wb") as file:
        shutil.copyfileobj(bundle.rewind(), file)
    to.mkdir()
    subprocess.run(["tar", "-xf", to.with_suffix(".tar"), "-C", to], check=True)
    return to


@pytest.fixture
def top(tmp_path):
    top = tmp_path / "top"
    (top / "lib").mkdir(parents=True)
    files = {"lib/pyproject.toml": SCM, "lib/.titanignore": "secret", "lib/secret": "password"}
    for name, text in (files | {"lib/code.py": "", "notes": ""}).items():
        (top / name).write_text(text)
    commit(top, tag="v1.0")
    git(top, "commit", "--allow-empty", "-qm", "two")
    return top


@pytest.mark.parametrize("folder", [".", "lib"])
@pytest.mark.parametrize("edited", ["untracked", "notes", "lib/code.py", "lib/secret"])
def test_the_upload_is_described_as_the_work_tree_is(top, tmp_path, folder, edited):
    (top / edited).write_text("edited")
    job = uploaded(top / folder, tmp_path / "job")
    for words in map(str.split, QUESTIONS):
        assert git(job, *words) == git(top, *words)
    assert "blob" not in git(job, "cat-file", "--batch-all-objects", "--batch-check")


def test_the_repository_is_no_file_of_the_project_and_no_artifact(top, tmp_path):
    job = uploaded(top / "lib", tmp_path / "job")
    assert git(job, "ls-files") == git(top / "lib", "ls-files")
    (job / "code.py").write_text("edited by the job")
    assert git(job, "status", "--porcelain") == " M code.py\n"
    own = [".titanignore", "code.py", "pyproject.toml"]
    assert [one.path for one in fileset.find(job, ["*"])] == own
    assert list(StoredProject.read(job.with_suffix(".tar"), scratch=tmp_path).files) == own


def test_only_a_new_version_changes_the_upload(top):
    def digest():
        with bundle_project(top) as bundle:
            return bundle.digest

    before = digest()
    git(top, "gc", "-q")
    assert digest() == before
    git(top, "tag", "v2.0")
    assert digest() != before
    (top / "lib/pyproject.toml").write_text("")
    assert not (uploaded(top, top.with_name("job")) / ".git").exists()
