"""Builds the Git repository that travels with a project whose version comes from Git.

Each build backend has its own rules for tags, versions and the files of a package, so none of them is
imitated. The bundle gets a `.git` in which Git gives the same answers as in the user's: commits, tags, the
index, and whether the tree is dirty. The job's commands see it too, so branches and messages are the real
ones. It has no file contents, hooks, credentials or URLs of remotes. The user's repository is only read.
"""

from __future__ import annotations

import functools
import hashlib
import os
import re
import struct
import subprocess
import tempfile
import zlib
from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from titan.common.user_log import warn
from titan.files.fileset import GIT_MARKER
from titan.limits import GIT_COMMITS_MAX, MIB
from titan.project.bundle_entry import Entry
from titan.project.outer_rules import work_tree_of

if TYPE_CHECKING:
    from titan.project.watch import ProjectWatch


EXPORTED: Final = "titan-exported"  # in the `.git` of a subfolder: the files that packages may have
METADATA_FILES: Final = ("pyproject.toml", "setup.py", "setup.cfg")
FROM_GIT: Final = re.compile(
    rb"(?:setuptools|flit)[-_]scm|use_scm_version|hatch[-_]vcs|[\"']scm[\"']|\bpbr\b|dunamai"
    rb"|(?:dynamic|git|vcs)[-_]versioning|versioningit|versioneer|(?:setuptools|poetry)-git-version"
    rb"|vcversioner|katversion"
)
_ASKS_GIT: Final = re.compile(rb"""["']git["',\s]{1,40}(?:describe|rev-parse|rev-list)""")
_COUNTS_PATHS: Final = re.compile(rb"distance_scope|count_commits_from_version_file")
_VERSION_MODULES: Final = ("*version*.py", "*/version.py", "*/_version.py", "src/*/*version.py")
_TIMEOUT_S: Final = 60.0
_ELSEWHERE: Final = ".titan/changed-elsewhere"  # in the index only: it makes the tree dirty
_REFS: Final = ("refs/tags", "refs/heads", "refs/remotes")
_STATE: Final = ("HEAD", "index", "logs/HEAD", "packed-refs", "shallow", "reftable", *_REFS)
_NO_RENAMES: Final = (
    "[diff]\nrenames = false\n[status]\nrenames = true"  # `git show -s` would read blobs
)
# Git asks a promisor remote for an object that it lacks, which is the moment to explain.
_EXPLANATION: Final = """[remote "titan"]
url = .
promisor = true
partialclonefilter = blob:none
uploadpack = "echo >&2 'titan: this command needs committed file contents, but this .git only gives \
the project its version. Send the whole repository with `titan run --in .git` or the line !.git in \
.titanignore, or clone it in the job.' \
&& false"
"""
_KINDS: Final = {b"commit": 1, b"tree": 2, b"tag": 4}
_DIGITS_MIN: Final = 7  # of an abbreviated id; each further one takes four times the objects
_NAMES_MAX: Final = 64  # of the pack: Git searches each


def version_settings(folder: Path) -> bytes:
    """Return the text of the package's metadata files if its version comes from Git, else empty."""
    text = _read(folder / name for name in METADATA_FILES)
    if FROM_GIT.search(text):
        return text
    if not (script := _read([folder / "setup.py"])) and b"dynamic" not in text:
        return b""
    helpers = (one for pattern in _VERSION_MODULES for one in sorted(folder.glob(pattern)))
    return text if _ASKS_GIT.search(script + _read(helpers)) else b""


def _read(paths: Iterable[Path]) -> bytes:
    text = b""
    for path in paths:
        if os.path.isfile(path) and os.access(path, os.R_OK):  # noqa: PTH113 - never raises
            with path.open("rb") as file:
                text += file.read(MIB)
    return text


def is_in_repository(name: str) -> bool:
    """Return whether this name in a bundle is part of a `.git`, and so no file of the project."""
    return ".git/" in name and "/.git/" in f"/{name}"


def repositories(
    root: Path, entries: Sequence[Entry], *, added: Collection[str], watch: ProjectWatch | None
) -> list[Entry]:
    """Return the entries of a `.git` for each work tree with such a package. `added` are not the user's."""
    settings: dict[Path, bytes] = {}
    folders = {(root / one.name).parent for one in entries if one.name.endswith(METADATA_FILES)}
    for folder in sorted(folders):
        if (text := version_settings(folder)) and (top := work_tree_of(folder)) is not None:
            home = top if top.is_relative_to(root) else root
            settings[home] = settings.get(home, b"") + text
    found = []
    for home, text in settings.items():
        above = "" if home == root else f"{home.relative_to(root)}/"
        files = {one.name.removeprefix(above): one for one in entries if one.name.startswith(above)}
        try:
            made = _repository(home, files, settings=text, watch=watch)
        except (OSError, subprocess.SubprocessError) as error:
            said = os.fsdecode(getattr(error, "stderr", None) or b"").partition("\n")[0]
            if watch is None or watch.is_first:
                warn(
                    "unreadable_git",
                    f"cannot read the project's version from Git: {said or error}",
                    once=False,
                )
            continue
        hidden = (".titan", *(name for name in added if not above and name not in files))
        made["info/exclude"] = _lines("/" + re.sub(r"[][*?\\]", r"\\\g<0>", one) for one in hidden)
        if any(f"{name}/".startswith(f"{above}.git/") for name in added):
            continue  # the user sends the real one, as with `--in .git`
        found.append(Entry(f"{above}.git/refs"))
        for name, data in made.items():
            path = f"{above}.git/{name}"
            found.append(
                Entry(path, target=data) if isinstance(data, str) else Entry(path, data, len(data))
            )
    return found


def _repository(
    home: Path, files: Mapping[str, Entry], *, settings: bytes, watch: ProjectWatch | None
) -> dict[str, bytes | str]:
    """Return the files and links of the `.git` for the folder `home`, which becomes the top of the work
    tree."""
    paths = (word for name in _STATE for word in ("--git-path", name))
    prefix, *state = _ask(home, "rev-parse", "--show-prefix", *paths).splitlines()
    if watch is not None:
        watch.depends_on(home / path for path in state)
    head, branch = _ask(home, "rev-parse", "HEAD", "--symbolic-full-name", "HEAD").split()
    if (option := _COUNTS_PATHS.search(settings)) and prefix:
        raise OSError(f"`{option[0].decode()}` needs the whole repository; submit from its top")
    # The project's own code may ask anything.
    counts_paths = bool(option) or not (prefix or FROM_GIT.search(settings))
    form = "--format=%(objectname) %(refname) %(*objectname)"
    refs = _ask(home, "for-each-ref", form, *_REFS)
    shallow = home / state[_STATE.index("shallow")]
    cut = shallow.read_text() if shallow.exists() else ""
    # pdm-backend overrides the `core.abbrev` that is set below.
    digits = len(_ask(home, "-c", "core.abbrev=auto", "rev-parse", "--short", head).strip())
    made = dict(
        _history(home, head, prefix, refs, cut=cut, with_old_trees=counts_paths, digits=digits)
    )
    made["HEAD"] = _lines([head if branch == "HEAD" else f"ref: {branch}"])
    if branch != "HEAD":
        made[branch] = _lines([head])
    abbreviated = _ask(home, "rev-parse", "--short", head).strip()
    options = f"[core]\nabbrev = {len(abbreviated)}"
    made["config"] = _config(head) + _lines([options, _NO_RENAMES, _EXPLANATION])
    made["index"] = _index(home, files, head=head, prefix=prefix, settings=settings)
    if prefix:
        made[EXPORTED] = _git(home, "ls-files", "-z", "--", ".", ":(exclude,attr:export-ignore)")
    made[GIT_MARKER] = b"Titan made this repository for the project's version. It has no blobs.\n"
    return made


@functools.lru_cache(maxsize=2)  # a loop of submissions packs the project after each edit
def _history(
    home: Path, head: str, prefix: str, listed: str, *, cut: str, with_old_trees: bool, digits: int
) -> Mapping[str, bytes | str]:
    """Return the objects and the refs. The same commit and refs give the same bytes."""
    walk = ("rev-list", "--parents", f"--max-count={GIT_COMMITS_MAX}", head)
    rows = _ask(home, *walk).splitlines()
    known = [*map(str.split, listed.splitlines())]
    if len(rows) == GIT_COMMITS_MAX:
        tags = _ask(home, "tag", "--merged", head).split()
        reached = {row.partition(" ")[0] for row in rows}
        near = {words[1].removeprefix("refs/tags/") for words in known if _target(words) in reached}
        if tags and near.isdisjoint(tags):
            raise OSError(f"none of the last {GIT_COMMITS_MAX} commits has a tag")
    rows += _ask(home, *walk, "--branches", "--tags", "--remotes").splitlines()
    parents = {words[0]: words[1:] for words in map(str.split, rows)}
    kept = [words for words in known if _target(words) in parents]
    refs = [f"{words[0]} {words[1]}" for words in kept]
    listing = ("rev-list", "--objects", "--no-object-names", "--filter=blob:none", "--no-walk")
    ends = [one for one, its in parents.items() if one in cut or not parents.keys() >= {*its}]
    # `git log --simplify-by-decoration`, which dunamai runs, reads the trees of the first commits.
    firsts = [*ends, *(one for one, its in parents.items() if not its)]
    near_head = [head, *(one for one in parents[head] if one in parents)]  # for `git show -s`
    shown = _trees_at(home, near_head, prefix=prefix)
    with_old_trees &= not (home / ".git" / EXPORTED).exists()
    starts = _lines(parents if with_old_trees else [*shown.values(), *firsts])
    trees = _ask(home, *listing, "--stdin", stdin=starts).split()
    names = _lines(dict.fromkeys((*parents, *(words[0] for words in kept), *trees)))
    objects = dict(objects_in(_git(home, "cat-file", "--batch", stdin=names)))
    objects |= {one: objects[one].with_tree(tree) for one, tree in shown.items()}
    made, replacements = packed(objects, digits=digits)
    refs = [*replacements, *refs]
    return made | {"packed-refs": _lines(refs)} | ({"shallow": _lines(ends)} if ends else {})


def _trees_at(home: Path, commits: Sequence[str], *, prefix: str) -> dict[str, str]:
    """Return the tree of the folder in each commit. It must be in the first, and is empty where the others
    lack it."""
    found = {commits[0]: _ask(home, "rev-parse", f"{commits[0]}:{prefix}").strip()}
    for one in commits[1:]:
        try:
            found[one] = _ask(home, "rev-parse", f"{one}:{prefix}").strip()
        except subprocess.CalledProcessError:
            found[one] = _ask(home, "hash-object", "-t", "tree", "--stdin").strip()
    return found


def _target(tag: Sequence[str]) -> str:
    return tag[2] if tag[2:] else tag[0]


def _index(
    home: Path, files: Mapping[str, Entry], *, head: str, prefix: str, settings: bytes
) -> bytes:
    """Return an index by which the uploaded files are dirty exactly if the user's work tree is."""
    counts_untracked = b"dynamic-versioning" in settings and b"ignore-untracked" not in settings
    untracked = f"--untracked-files={'all' if counts_untracked else 'no'}"
    status = _ask(home, "status", "--porcelain", "-z", "--no-renames", untracked).split("\0")[:-1]
    changed = {row[3:].removeprefix(prefix) for row in status if row[3:].startswith(prefix)}
    rows = _ask(home, "ls-files", "--stage", "-z").split("\0")[:-1]
    tracked = {name: about.split() for about, _, name in (row.partition("\t") for row in rows)}
    clean = [name for name in tracked if name not in changed]
    sent = [name for name in clean if name in files and files[name].source is not None]
    if (home / ".git" / GIT_MARKER).exists():  # a job submits: no blob has a size to compare with
        sent = []
    blobs = _lines(tracked[name][1] for name in sent)
    sizes = _ask(home, "cat-file", "--batch-check=%(objectsize)", stdin=blobs).splitlines()
    # The others are left out, or differ from their blobs by the user's settings, as with Git LFS.
    same = {
        name
        for name, size in zip(sent, sizes, strict=True)
        if size == str(files[name].size)
        and tracked[name][0] == ("100755" if files[name].is_executable else "100644")
    }
    is_shown = any(name in files and files[name].source is not None for name in changed)
    skipped = [name for name in clean if name not in same]
    if status and not is_shown:
        skipped.append(_ELSEWHERE)
        rows.append(f"100644 {head} 0\t{_ELSEWHERE}")
    with tempfile.TemporaryDirectory(prefix="titan-git-") as scratch:
        folder = _empty(Path(scratch), head=head)
        update = functools.partial(_git, folder, "update-index", "-z", is_own=True)
        update("--force-write-index", "--index-info", stdin=_lines(rows, end="\0"))
        update("--skip-worktree", "--stdin", stdin=_lines(skipped, end="\0"))
        return (folder / ".git/index").read_bytes()


def _config(head: str) -> bytes:
    is_sha256 = len(head) == 64
    more = "1\n[extensions]\nobjectformat = sha256" if is_sha256 else "0"
    return _lines([f"[core]\nrepositoryformatversion = {more}"])


def _empty(folder: Path, *, head: str) -> Path:
    for name in ("objects", "refs"):
        (folder / ".git" / name).mkdir(parents=True)
    (folder / ".git/HEAD").write_bytes(_lines([head]))
    (folder / ".git/config").write_bytes(_config(head))
    return folder


def _lines(lines: Iterable[str], *, end: str = "\n") -> bytes:
    return os.fsencode("".join(line + end for line in lines))


def _ask(folder: Path, *arguments: str, stdin: bytes = b"") -> str:
    return os.fsdecode(_git(folder, *arguments, stdin=stdin))


def _git(folder: Path, *arguments: str, stdin: bytes = b"", is_own: bool = False) -> bytes:
    """Run Git. In a repository that `is_own`, the user's settings must not change the formats."""
    env = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("GIT_") or (name.startswith("GIT_CONFIG") and not is_own)
    }
    if is_own:
        env |= {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
    options = ("--no-optional-locks", "-c", "core.fsmonitor=")
    command = ["git", "-C", str(folder), *options, *arguments]
    return subprocess.run(
        command, input=stdin, capture_output=True, env=env, timeout=_TIMEOUT_S, check=True
    ).stdout


# --- A pack of Git's commits, tags and trees under their real ids ---------------------------------
# When a subfolder is uploaded, the last commit gets that folder's tree, but a version names its real id.
# Git reads an object through `refs/replace/`, so the commit is replaced by a copy. Git ignores a ref
# whose object is missing, so the pack's index lists that copy under the real id as well. Git abbreviates
# ids by the number of packed objects, and counts a pack once for each of its names. Links to the pack
# therefore stand in for the objects that are left out. See gitformat-pack(5) for the two files.


class GitObject(NamedTuple):
    kind: bytes
    data: bytes

    def with_tree(self, tree: str) -> GitObject:
        """Return this commit with another tree, which its first line names."""
        return self._replace(data=f"tree {tree}\n".encode() + self.data.partition(b"\n")[2])


def objects_in(batch: bytes) -> Iterator[tuple[str, GitObject]]:
    """Read the output of `git cat-file --batch`. Raises `OSError` if an object is missing."""
    at = 0
    while at < len(batch):
        start = batch.index(b"\n", at) + 1
        name, kind, *size = batch[at:start].split()
        if not size:
            raise OSError(f"the object {name.decode()} is missing")
        at = start + int(size[0]) + 1
        yield name.decode(), GitObject(kind, batch[start : at - 1])


def packed(
    objects: Mapping[str, GitObject], *, digits: int
) -> tuple[dict[str, bytes | str], list[str]]:
    """Return the files below `.git`, and the lines of `packed-refs`, that give each id its object.

    Text is the target of a link. Git will abbreviate ids to `digits`.
    """
    algorithm = "sha256" if len(next(iter(objects))) == 64 else "sha1"
    stored, refs = dict(objects), []
    for name, one in objects.items():
        if (own := _id_of(one, algorithm)) != name:
            stored[own] = one
            refs.append(f"{own} refs/replace/{name}")
    count = 4 ** (digits - 1) if digits > _DIGITS_MIN else 1
    for number in range(count // _NAMES_MAX - len(stored)):
        filler = GitObject(b"tree", b"160000 %d\0%s" % (number, _hash(algorithm, b"")))
        stored[_id_of(filler, algorithm)] = filler
    entries = {bytes.fromhex(name): _entry(stored[name]) for name in sorted(stored)}
    pack = b"".join((b"PACK", _numbers((2, len(entries))), *entries.values()))
    checksum = _hash(algorithm, pack)
    index = _pack_index(entries) + checksum
    stem = f"pack-{checksum.hex()}"
    files: dict[str, bytes | str] = {}
    for suffix, data in (("pack", pack + checksum), ("idx", index + _hash(algorithm, index))):
        files[f"objects/pack/{stem}.{suffix}"] = data
        for number in range((count - 1) // len(entries)):
            files[f"objects/pack/{stem}-{number}.{suffix}"] = f"{stem}.{suffix}"
    return files, refs


def _id_of(one: GitObject, algorithm: str) -> str:
    return _hash(algorithm, b"%s %d\0%s" % (one.kind, len(one.data), one.data)).hex()


def _entry(one: GitObject) -> bytes:
    size = len(one.data)
    header, size = bytearray([_KINDS[one.kind] << 4 | size & 0xF]), size >> 4
    while size:
        header[-1] |= 0x80
        header.append(size & 0x7F)
        size >>= 7
    return bytes(header) + zlib.compress(one.data, 1)


def _pack_index(entries: Mapping[bytes, bytes]) -> bytes:
    """Version 2, without its checksums. The entries are sorted, and in the order of the pack."""
    firsts, offsets = [name[0] for name in entries], [12]
    for entry in entries.values():
        offsets.append(offsets[-1] + len(entry))
    fan_out = _numbers(bisect_right(firsts, byte) for byte in range(256))
    checks = _numbers(map(zlib.crc32, entries.values()))
    return b"".join((b"\377tOc", _numbers([2]), fan_out, *entries, checks, _numbers(offsets[:-1])))


def _numbers(values: Iterable[int]) -> bytes:
    return b"".join(struct.pack(">I", one) for one in values)


def _hash(algorithm: str, data: bytes) -> bytes:
    return hashlib.new(algorithm, data, usedforsecurity=False).digest()
