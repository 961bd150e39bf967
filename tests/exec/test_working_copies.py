"""A job finds exactly its project, whatever the job before it did, and only differences are written."""

import mmap
import os
import shutil
import stat
import zlib
from hashlib import sha256

import msgspec
import pytest

from tests.exec.test_bundles import Blobs
from titan.exec.attempt_errors import CannotStart
from titan.exec.blobs.cache import FileCache
from titan.exec.host.job_user import JobUser
from titan.exec.host.trees import below
from titan.exec.workspaces import working_copy
from titan.exec.workspaces.bundles import BundleCache
from titan.exec.workspaces.pool import WorkspacePool
from titan.exec.workspaces.working_copy import Tenant, WorkingCopy
from titan.files.inotify import WatchBudget
from titan.limits import GIB
from titan.project.bundle import bundle_project
from titan.project.bundle_parts import Kind, ListedGroup, Member
from titan.spec.blob_index import BlobIndex

pytestmark = pytest.mark.usefixtures("stat_indexes")


class Worker:
    def __init__(self, root, *, split):
        self.blobs, self.split, self.project = Blobs(), split, root / "project"
        self.pool = WorkspacePool(
            root / "work",
            bundles=BundleCache(root / "bundles", source=self.blobs, bytes_max=GIB),
            files=FileCache(root / "files", source=self.blobs, bytes_max=GIB),
        )
        self.written = []
        (self.project / "sub" / "empty").mkdir(parents=True)
        (self.project / "sub" / "tool").write_text("one")
        (self.project / "sub" / "tool").chmod(0o755)
        (self.project / "sub" / "other").write_text("two")
        (self.project / "link").symlink_to("sub/tool")
        for number in range(4):
            (self.project / f"data{number}").write_bytes(bytes([number]) * 150_000)
        self.upload()

    def add(self, data):
        self.blobs.data[digest := sha256(data).hexdigest()] = data
        return digest

    def upload(self):
        with bundle_project(self.project, split=self.split) as bundle:
            for digest in bundle.parts.sizes if self.split else ():
                self.add(bundle.parts.read(digest))
            self.digests = self.add(bundle.rewind().read()), self.add(bundle.times)

    async def start(self, tenant=Tenant()):  # noqa: B008 - immutable
        self.written.clear()
        workspace = self.pool.take(*self.digests, tenant)
        await self.pool.fill(workspace, *self.digests, tenant)
        assert described(workspace.cwd) == described(self.project)
        assert sorted(os.listdir(workspace.root)) == ["checkpoint", "cwd", "tmp"]  # noqa: PTH208
        assert [*below(workspace.tmp), *below(workspace.checkpoint)] == []
        return workspace


def described(root):
    found = {}
    for entry in below(root):
        path, seen = root / entry.path, entry.stat(follow_symlinks=False)
        about = [seen.st_mode, os.listxattr(path, follow_symlinks=False)]
        if stat.S_ISREG(seen.st_mode):
            about += [path.read_bytes(), seen.st_mtime_ns, seen.st_nlink]
        found[path.relative_to(root)] = path.readlink() if path.is_symlink() else about
    return found


@pytest.fixture(params=["inotify", "stat", "archive"])
async def worker(request, tmp_path, monkeypatch):
    made, write = Worker(tmp_path, split=request.param != "archive"), WorkingCopy._write

    def counted(self, name, *arguments, **options):
        made.written.append(name)
        write(self, name, *arguments, **options)

    monkeypatch.setattr(WorkingCopy, "_write", counted)
    if request.param == "inotify":
        monkeypatch.setattr(working_copy, "WORKSPACE_UNWATCHED_MAX", 0)
    yield made
    await made.pool.close()
    while await made.pool.evict():
        pass


def write_unnoticeably(cwd):
    seen = (cwd / "sub/tool").stat()
    with (cwd / "sub/tool").open("r+") as file:
        file.write("bad")
    os.utime(cwd / "sub/tool", ns=(seen.st_atime_ns, seen.st_mtime_ns))


def write_through_a_mapping(cwd):
    with (cwd / "sub/tool").open("r+b") as file, mmap.mmap(file.fileno(), 3) as seen:
        seen[:] = b"bad"


def write_through_a_hard_link(cwd):
    (other := cwd.parents[2] / "second name").hardlink_to(cwd / "sub/tool")
    other.write_text("bad")
    other.unlink()


def swap_two_files(cwd):
    for old, new in (("tool", "x"), ("other", "tool"), ("x", "other")):
        (cwd / "sub" / old).rename(cwd / "sub" / new)


def replace_a_folder_by_a_link(cwd):
    shutil.rmtree(cwd / "sub")
    (cwd / "sub").symlink_to(cwd.parents[2] / "project" / "sub")


def make_a_folder_again(cwd):
    shutil.rmtree(cwd / "sub")
    (cwd / "sub").mkdir()
    (cwd / "sub/tool").write_text("bad")


TRACES = [
    lambda cwd: None,
    write_unnoticeably,
    write_through_a_mapping,
    write_through_a_hard_link,
    swap_two_files,
    replace_a_folder_by_a_link,
    make_a_folder_again,
    lambda cwd: os.truncate(cwd / "sub/tool", 1),
    lambda cwd: (cwd / "sub/tool").chmod(0o777),
    lambda cwd: (cwd / "sub").chmod(0o500),
    lambda cwd: (cwd / "sub").rename(cwd / "moved"),
    lambda cwd: (cwd / "sub/empty/a/b").mkdir(parents=True),
    lambda cwd: (cwd / "sub/empty").rmdir(),
    lambda cwd: (cwd / "new").touch(),
    lambda cwd: (cwd / "link").unlink(),
    lambda cwd: (cwd / "../tmp/f").touch(),
    lambda cwd: (cwd / "../checkpoint/f").touch(),
    lambda cwd: (cwd / "../beside").touch(),
]


async def test_a_job_never_sees_what_the_one_before_it_did(worker):
    original, workspace = described(worker.project), await worker.start()
    for trace in TRACES * 2:
        trace(workspace.cwd)
        worker.pool.give_back(workspace)
        workspace = await worker.start()
        assert set(worker.written) <= {"sub/tool", "sub/other"}, trace
    assert described(worker.project) == original


@pytest.mark.parametrize("trace", [shutil.rmtree, lambda cwd: cwd.chmod(0o777)])
async def test_a_copy_whose_directory_was_tampered_with_is_replaced(worker, trace):
    workspace = await worker.start()
    trace(workspace.cwd)
    worker.pool.give_back(workspace)
    assert (await worker.start()).cwd.stat().st_mode & 0o777 == 0o700
    assert len(worker.written) == 6


@pytest.mark.parametrize("is_edited", [False, True])
@pytest.mark.parametrize("trace", [write_unnoticeably, lambda cwd: (cwd / "data0").unlink()])
async def test_a_change_between_two_jobs_reaches_no_job(worker, trace, is_edited):
    worker.pool.give_back(await worker.start())
    worker.pool.give_back(idle := await worker.start())
    assert worker.pool.is_ready(*worker.digests)
    trace(idle.cwd)
    assert not worker.pool.is_ready(*worker.digests)
    if is_edited:
        (worker.project / "new").touch()
        worker.upload()
    await worker.start()


async def test_another_version_is_made_from_the_difference(worker):
    worker.pool.give_back(await worker.start())
    os.utime(worker.project / "data1", (1, 1))
    worker.upload()
    worker.pool.give_back(await worker.start())
    assert worker.written == []
    shutil.rmtree(worker.project / "sub")
    (worker.project / "sub").write_text("a file now")
    worker.upload()
    worker.pool.give_back(await worker.start())
    assert worker.written == ["sub"] or not worker.split


async def test_a_copy_serves_only_its_tenant_and_one_job_at_a_time(worker):
    first = await worker.start()
    assert (await worker.start()).cwd != first.cwd
    worker.pool.give_back(first)
    assert list(below(worker.pool.take().cwd)) == []
    await worker.start(Tenant("another namespace"))
    assert len(worker.written) == 6


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
async def test_the_copy_of_another_user_is_taken_back_before_it_is_repaired(worker):
    user, tenant = JobUser("job", 54321, (54321,), "/", "sh"), Tenant("run", (54321, 54321))
    workspace = await worker.start(tenant)
    for attempt in (1, 2):
        workspace.hand_over(user, attempt)
        assert {one.stat(follow_symlinks=False).st_uid for one in below(workspace.cwd)} == {54321}
        write_unnoticeably(workspace.cwd)
        worker.pool.give_back(workspace)
        workspace = await worker.start(tenant)
        assert worker.written == ["sub/tool"]
        assert (workspace.cwd.stat().st_uid, (workspace.cwd / "sub").stat().st_uid) == (0, 0)


async def test_change_times_are_compared_when_inotify_is_used_up(worker, tmp_path):
    worker.pool._budget = WatchBudget(tmp_path / "no limits here")
    workspace = await worker.start()
    write_unnoticeably(workspace.cwd)
    worker.pool.give_back(workspace)
    await worker.start()
    assert worker.written == ["sub/tool"]


@pytest.mark.parametrize(
    "members",
    [
        [Member(b"../out", Kind.FILE)],
        [Member(b"/out", Kind.FILE)],
        [Member(b"a", Kind.LINK, target=b"/tmp"), Member(b"a/out", Kind.FILE)],
        [Member(b"a/out", Kind.FILE), Member(b"a", Kind.LINK, target=b"/tmp")],
        [Member(b"a", Kind.LINK, target=b"../..")],
        [Member(b"a", Kind.FILE, 5)],
        [Member(b"a", Kind.FILE, 2**40)],
    ],
)
async def test_an_unsafe_or_damaged_bundle_is_refused(tmp_path, members):
    worker = Worker(tmp_path, split=True)
    listing = worker.add(zlib.compress(msgspec.msgpack.encode([ListedGroup(members, [])])))
    section = worker.add(BlobIndex.of([listing, worker.add(zlib.compress(b"abc"))]).content)
    bundle = worker.add(BlobIndex.of([section], is_nested=True).content)
    with pytest.raises(CannotStart, match=f"bundle {bundle}: "):
        await worker.pool.fill(worker.pool.take(), bundle)
