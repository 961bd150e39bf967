"""In the upload of a project whose version comes from Git, Git answers as it does in the user's folder."""

from __future__ import annotations

import os
import shutil
import subprocess

import pytest

from titan.cli.submit.work_environment import Inputs
from titan.errors import InvalidSpec
from titan.exec.python.versions import Versions
from titan.files import fileset
from titan.project.bundle import bundle_project
from titan.project.git_versions import version_settings
from titan.sdk.stored_project import StoredProject

SCM = "[tool.setuptools_scm]\n"
QUESTIONS = (
    "describe --dirty --tags --long",
    "log --format=%H%cI",
    "symbolic-ref HEAD",
    "show -s --format=%H%ct",
    "log --simplify-by-decoration --decorate-refs=refs/tags/ --format=%H%d",
)


def git(folder, *words):
    who = ("-c", "user.name=a", "-c", "user.email=a@example.org")
    return subprocess.check_output(["git", *who, *words], cwd=folder, text=True)


def commit(top, *, tag):
    for words in ("init -q", "add -A", "commit -qm one", f"tag -am release {tag}"):
        git(top, *words.split())


def uploaded(project, to, **how):
    with bundle_project(project, **how) as bundle, to.with_suffix(".tar").open("wb") as file:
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
    (top / "lib/code.py").write_text("later")
    git(top, "commit", "-qam", "two")
    return top


@pytest.mark.parametrize("folder", [".", "lib"])
@pytest.mark.parametrize("edited", ["untracked", "notes", "lib/code.py", "lib/secret"])
def test_the_upload_is_described_as_the_work_tree_is(top, tmp_path, folder, edited):
    (top / edited).write_text("edited")
    job = uploaded(top / folder, tmp_path / "job")
    for words in map(str.split, QUESTIONS):
        assert git(job, *words) == git(top, *words)
    assert "blob" not in git(job, "cat-file", "--batch-all-objects", "--batch-check")


@pytest.mark.parametrize("is_merge", [False, True])
@pytest.mark.parametrize(
    ("settings", "question"),
    [
        ("[tool.versioningit]", "show -s --format=%H%ct"),
        ("git-versioning count_commits_from_version_file", "log -1 --format=%H -- lib/code.py"),
    ],
)
def test_back_ends_can_compare_commits(top, tmp_path, settings, question, is_merge):
    (top / "pyproject.toml").write_text(settings)
    (top / "notes").write_text("a line\n" * 20)
    commit(top, tag="v2")
    git(top, "checkout", "-qb", "side")
    (top / "notes").rename(top / "moved").write_text("a line\n" * 21)
    commit(top, tag="v3")
    if is_merge:
        git(top, "checkout", "-q", "-")
        git(top, "merge", "-q", "--no-ff", "-m", "merge", "side")
    assert git(uploaded(top, tmp_path / "job"), *question.split()) == git(top, *question.split())


@pytest.mark.parametrize("folder", ["lib", "new"])
def test_a_subfolders_last_commit_shows_its_own_changes(top, tmp_path, folder):
    shutil.copytree(top / "lib", top / "new")
    (top / "lib/code.py").write_text("last")
    commit(top, tag="v2")
    words = "show", "--name-status", "--no-renames", "--relative"
    job = uploaded(top / folder, tmp_path / "job")
    for copy in (job, uploaded(job, tmp_path / "nested")):
        assert git(copy, *words) == git(top / folder, *words)


def test_hashes_are_abbreviated_as_in_a_repository_with_many_objects(top, tmp_path):
    stream = "".join(f"blob\ndata 6\n{number:06}\n" for number in range(2**14))
    subprocess.run(["git", "fast-import", "--quiet"], cwd=top, input=stream.encode(), check=True)
    job = uploaded(top, tmp_path / "job")
    words = ("-c", "core.abbrev=auto", "describe", "--long")  # as pdm-backend asks
    for copy in (job, uploaded(job, tmp_path / "nested")):
        assert git(copy, *words) == git(top, *words)


def test_the_repository_is_no_file_of_the_project_and_no_artifact(top, tmp_path):
    job = uploaded(top / "lib", tmp_path / "job")
    assert git(job, "ls-files") == git(top / "lib", "ls-files")
    (job / "code.py").write_text("edited by the job")
    assert git(job, "status", "--porcelain") == " M code.py\n"
    own = [".titanignore", "code.py", "pyproject.toml"]
    assert [one.path for one in fileset.find(job, ["*"])] == own
    assert list(StoredProject.read(job.with_suffix(".tar"), scratch=tmp_path).files) == own


@pytest.mark.parametrize("folder", [".", "lib"])
def test_the_history_is_the_real_one_also_when_a_job_uploads_again(top, tmp_path, folder):
    git(top, "checkout", "-qb", "side")
    git(top, "commit", "--allow-empty", "-qm", "elsewhere")
    git(top, "tag", "v9")
    git(top, "checkout", "-q", "-")
    git(top, "commit", "--allow-empty", "-qm", "fix: one\n\nSem-Ver: feature")
    git(top, "tag", "-am", "notes", "v1.1")
    git(top, "commit", "--allow-empty", "-qm", "last")
    git(top, "tag", "light", "HEAD~2")
    job = uploaded(top / folder, tmp_path / "job")
    more = ("show-ref --tags -d", "tag -n", "branch", "log --format=%H%B --branches --tags")
    for copy in (job, uploaded(job, tmp_path / "nested")):
        for words in map(str.split, (*QUESTIONS, *more, "log --grep=fix --oneline")):
            assert git(copy, *words) == git(top, *words)


@pytest.mark.parametrize("kind", ["linked", "main", "submodule", "core.worktree"])
def test_a_repository_that_is_sent_has_no_way_back(top, tmp_path, kind):
    project, linked = top, tmp_path / "linked"
    git(top, "worktree", "add", "-q", str(linked))
    if kind == "linked":
        project = linked
    elif kind == "submodule":
        git(linked, "-c", "protocol.file.allow=always", "submodule", "add", "-q", str(top), "sub")
        project = linked / "sub"
    elif kind == "core.worktree":
        git(top, "config", "core.worktree", str(top))
    (project / "notes").write_text("staged")
    git(project, "add", "notes")
    questions = ("status --porcelain -b", "log --format=%H%B", "diff --cached")
    before = [git(project, *words.split()) for words in questions]
    sent = Inputs([str(project / ".git")], folder=project).files
    job = uploaded(project, tmp_path / "job", beside=sent)
    assert [git(job, *words.split()) for words in questions[1:]] == before[1:]
    assert git(job, "worktree", "list", "--porcelain").count("worktree ") == 1
    git(job, "reset", "--hard")
    git(job, "commit", "--allow-empty", "-qm", "job")
    assert [git(project, *words.split()) for words in questions] == before


def test_a_repository_that_borrows_objects_is_refused(top, tmp_path):
    git(tmp_path, "clone", "-q", "--shared", str(top), "clone")
    sent = Inputs([str(tmp_path / "clone/.git")], folder=tmp_path / "clone").files
    with pytest.raises(InvalidSpec, match="alternates"):
        bundle_project(tmp_path / "clone", beside=sent)


def test_a_command_that_needs_contents_says_what_helps(top, tmp_path):
    (top / "lib/code.py").write_text("edited")
    job = uploaded(top, tmp_path / "job")
    done = subprocess.run(["git", "diff"], cwd=job, capture_output=True, text=True, check=False)
    assert (done.returncode, "--in .git" in done.stderr) == (128, True), done.stderr
    assert git(job, "status", "--porcelain") == git(top, "status", "--porcelain")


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


@pytest.mark.parametrize(
    ("files", "has_stand_in"),
    [
        ({"pyproject.toml": SCM, ".git_archival.txt": "describe-name: $Format:%(describe)$"}, True),
        ({"pyproject.toml": SCM, ".git_archival.txt": "describe-name: v1.2"}, False),
        ({"pyproject.toml": f'{SCM}fallback_version = "1.2"'}, False),
    ],
)
def test_no_stand_in_hides_the_version_of_a_project_without_a_repository(
    tmp_path, files, has_stand_in
):
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    with Versions(tmp_path, ["."], env=os.environ).stand_ins():
        assert (tmp_path / "PKG-INFO").exists() == has_stand_in
        assert not any("Name:" in one.read_text() for one in tmp_path.glob("PKG-INFO"))


@pytest.mark.parametrize("name", ["setup.py", "version.py", "p/_version.py", "p/other.py"])
def test_a_setup_script_may_ask_git_itself(tmp_path, name):
    (tmp_path / "p").mkdir()
    (tmp_path / "setup.py").write_text("setup()")
    (tmp_path / name).write_text('run(["git", "describe"])')
    assert bool(version_settings(tmp_path)) == ("other" not in name)
