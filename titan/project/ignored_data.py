"""The warning about data that Git's ignore rules keep out of an upload.

A job that looks for such files with a pattern finds none, and succeeds. Any name may be data, so
everything is reported except what tools generate, and what `.titanignore` names: that is a decision about
uploads.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import time
from collections.abc import Collection, Container, Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Final

from titan.files import data_folders
from titan.project import named_paths
from titan.project.ignore_rules import IGNORE_FILES, Rules, is_ignored, line_for, rules_of
from titan.project.outer_rules import outer_titan_rules
from titan.project.stat_index import TICK_S, Status
from titan.spec import globs
from titan.spec.manifest import is_inside
from titan.user_log import UserLog

log = UserLog(__name__)

_NAMES_SHOWN: Final = 3
_LOOKS_MAX: Final = 200  # folders and files that are examined in one ignored folder
_POLLED_MAX: Final = 32  # ignored folders without data, whose status each submission reads
_WARNINGS_MAX: Final = 10  # for one project in one process
_GENERATED: Final = re.compile(
    r"__\w+__|node_modules|bower_components|vendor|_?deps|wheels|wheelhouse|\.?eggs|\.env|.*~"
    r"|(?:.*[-_.])?venv|bazel-.*|htmlcov|storybook-static|wandb|mlruns|dbt_packages"
    r"|\.(?:git|hg|svn|[tn]ox|idea|vs\w*|hypothesis|ipynb_checkpoints|titan.*|\w+_cache|terraform"
    r"|next|nuxt|gradle|yarn|pixi|direnv|dvc|pdm-\w+)"
    r"|(?:coverage|junit|nosetests)[\w.-]*\.(?:xml|json)|nohup\.out|thumbs\.db|tags|_version\.py"
    r"|.*\.(?:egg|egg-info|dist-info|py[cod]|[oad]|so|dylib|dll|exe|class|whl|log|pid|swp|bak|tmp"
    r"|orig|iml|lock|tsbuildinfo)",
    re.IGNORECASE,
)
# Usually the output of tools. Only files in the formats of `_DATA_FILE` count there.
_OUTPUT: Final = re.compile(
    r"\..*|(?:.*[-_.])?(?:builds?|dist)|(?:cmake-)?build[-_.].*|target|out|bin|obj|debug|release"
    r"|_?site|coverage|.*-reports?|test-results|(?:.*_)?logs?",
    re.IGNORECASE,
)
# The warning must not advise uploading these.
_CREDENTIALS: Final = re.compile(
    r"(?:^|/)(?:secret|credential)s?(?:[./]|$)|\.(?:pem|key)$", re.IGNORECASE
)
# Of what is generated, these may be the input of a job.
_MAY_BE_READ: Final = re.compile(
    r"wandb|mlruns|vendor|wheels|wheelhouse|.*\.(?:log|so|dylib|dll|whl|bak|xml|json)",
    re.IGNORECASE,
)
# Ways to use files that do not fail without them.
_LOOKS_AROUND: Final = re.compile(
    r"glob|iterdir|listdir|scandir|readdir|list\.files|walk\(|exists|is_?(?:file|dir)|\bfind |/\*"
    r"|\*\.\w|ImportError|ModuleNotFoundError|FileNotFoundError|OSError"
)
_WRITES: Final = re.compile(r"(?:save\w*|write\w*|dump|\.to_\w+|copy\w*|move|urlretrieve)\(")
_HIDES_FAILURE: Final = re.compile(r"except|imwrite|VideoWriter")  # OpenCV does not raise
_COPIES: Final = re.compile(
    r"make_archive|ZipFile|tarfile|copytree|shutil\.move|os\.(?:rename|walk)"
    r"|from (?:shutil|os) import .*\b(?:move|rename|walk)\b"
)
_LITTER: Final = re.compile(
    r"__pycache__|_cache/|\.(?:DS_Store|egg-info|venv|titan|ipynb_|py[co]$)"
)
_READS_SETTINGS: Final = re.compile(r"dotenv|env_file|read_env")
_SOURCES: Final = (".py", ".sh", ".R", ".js", ".ts")
_PIPELINES: Final = (".yaml", ".yml")
_PATH: Final = re.compile(r"[\w.*/-]+")
_RECURSIVE: Final = re.compile(r"""rglob\(["']([\w.*/-]+)["']""")
_WILDCARDS_MAX: Final = 4  # more are a comment's decoration, and slow to match
# Output folders lie beside such files. Elsewhere, `target` or `out` is a name like any other.
_OF_PACKAGE: Final = re.compile(
    r"\.(?:py|[jt]sx?|c|cc|cpp|go|rs|cs|java|sh|toml|gradle|kts|sbt|\w\wproj|ya?ml|tex|md|rst)$"
    r"|^(?:package\.json|pom\.xml|CMakeLists\.txt|\w*[Mm]akefile|src)$"
)
_SOURCE_BYTES_MAX: Final = 64 * 1024  # that are searched in each file
_GENERATED_SIGNS: Final = ("pyvenv.cfg", "conda-meta", "CACHEDIR.TAG", "CMakeCache.txt")
_DATA_FILE: Final = re.compile(
    r"\.(?:[ct]sv|jsonl|ndjson|parquet|feather|arrow|avro|orc|xlsx?|np[yz]|h5|hdf5|nc|mat|pkl|pickle"
    r"|joblib|pth?|ckpt|safetensors|onnx|gguf|tfrecords?|db|sqlite3?|duckdb|dat|fast[aq]|wav|flac|mp[34])"
    r"(?:\.(?:gz|bz2|xz|zst|zip))?$",
    re.IGNORECASE,
)


class IgnoredData:
    """What is ignored in the project at `root`. Names of folders end in "/"."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._sent: Container[str] = ()
        self._ignored: set[str] = set()
        self._rules: dict[str, tuple[Rules, ...]] = {}  # of `.titanignore` files, by folder
        self._named: set[str] = set()  # a loop that writes files of one kind is warned once
        self._warnings_left = _WARNINGS_MAX
        self._has_searched_sources = False
        self._inner: set[str] = set()  # that `_check_copies` has seen
        self._folders: set[str] = set()  # that `_check_folders` has seen
        self._empty: dict[str, dict[str, Status | None]] = {}  # with the status of their folders

    def packed(self, ignored: Collection[str], *, sent: Collection[str]) -> None:
        """`ignored`: what the walk passed over. `sent`: the bundle's names."""
        self._sent, self._rules, self._empty = sent, {}, {}
        self._ignored = set()
        named_paths.note_upload(str(self._root), missing_in=self._missing_in)
        self.check(ignored)
        if self._warnings_left and not self._has_searched_sources:
            self._check_quiet_reads(ignored, sent=sent)
        self._check_folders(ignored, sent=sent)
        self._check_copies(ignored, sent=sent)

    def _check_copies(self, ignored: Collection[str], *, sent: Collection[str]) -> None:
        """Code that archives, copies or moves a whole folder also needs what is usually no data."""
        inner = (one for one in ignored if _parent(one) and not _LITTER.search(one))
        new = set(islice(inner, _LOOKS_MAX)) - self._inner
        if len(self._inner) > _LOOKS_MAX:
            return
        self._inner |= new
        quiet = [
            one
            for one in sorted(new)
            if not (
                one in sent or is_ignored(one, self._own_rules(_parent(one))) or self._is_data(one)
            )
        ]
        for text in _sources(self._root, sent, kinds=(".py",)) if quiet else ():
            for one in quiet if _COPIES.search(text) else ():
                top = one.partition("/")[0]
                is_named = re.search(rf"""["'](?:\./)?{re.escape(top)}["'/]""", text)
                if is_named or _is_among_data(self._root, f"{_parent(one)}_"):
                    _warn_of_copy(self._root, one)
                    return

    def _check_folders(self, ignored: Collection[str], *, sent: Collection[str]) -> None:
        """Jobs lack a folder whose files are all ignored, and code may miss a failed write to it."""
        names = islice((one for one in ignored if "__pycache__" not in one), _LOOKS_MAX)
        folders = {it for one in names for it in (one, _parent(one)) if it.endswith("/")}
        if len(self._folders) > _LOOKS_MAX or not (new := folders - self._folders):
            return
        self._folders |= new
        readers = {
            one: reads
            for one in sorted(new)
            if "/." not in f"/{one}" and (reads := _reader_of(one))
        }
        present = {*map(_parent, sent)} if readers else ()
        lost = [one for one in readers if not any(it.startswith(one) for it in present)]
        for text in _sources(self._root, sent, kinds=(".py",)) if lost else ():
            if (
                _WRITES.search(text)
                and _HIDES_FAILURE.search(text)
                and not re.search("ma?ke?dir", text)
            ):
                for one in (one for one in lost if readers[one].search(text)):
                    _warn_of_folder(self._root, one)

    def _missing_in(self, name: str) -> str:
        """An ignored file at or below `name`, unless another warning covers it or the user knows."""
        parts, path = name.split("/"), self._root / name
        above = {name, *("/".join(parts[: end + 1]) + "/" for end in range(len(parts)))}
        if hits := above & self._ignored:
            places = [] if self._is_data(min(hits)) else [name]
        else:
            below = (one for one in [*self._ignored] if one.startswith(f"{name}/"))
            places = (
                [it for it in islice(below, _LOOKS_MAX) if not self._is_data(it)]
                if path.is_dir()
                else []
            )
        for place in (self._root / one for one in places):
            for file in [place] if place.is_file() else islice(place.rglob("*.*"), _LOOKS_MAX):
                one = os.path.relpath(file, self._root)
                is_input = not _CREDENTIALS.search(one) if one == name else _reader_of(one)
                is_known = one in self._sent or is_ignored(one, self._own_rules(_parent(one)))
                if is_input and not is_known:
                    return one
        folder = min(hits, default="")  # as for the outputs of calls
        is_empty = folder.endswith("/") and _has_no_files(self._root / folder)
        return (
            folder if is_empty and not is_ignored(folder, self._own_rules(_parent(folder))) else ""
        )

    def _check_quiet_reads(self, ignored: Collection[str], *, sent: Collection[str]) -> None:
        """What is usually no data is named too if code seems to read it, and would not miss it."""
        found: dict[re.Pattern[str], str] = {}
        for name in islice((one for one in ignored if one not in sent), _LOOKS_MAX):
            reads = _reader_of(name)
            if reads is None or reads in found or self._is_data(name):
                continue
            is_empty = name.endswith("/") and _has_no_files(self._root / name)
            if not (is_empty or is_ignored(name, self._own_rules(_parent(name)))):
                found[reads] = name
        self._has_searched_sources = bool(found)
        patterns: set[str] = set()
        read: list[str] = []
        for text in _sources(self._root, sent, kinds=_SOURCES) if found else ():
            patterns.update(_patterns_in(text))
            for reads in [one for one in found if one.search(text)]:
                if reads is _READS_SETTINGS:
                    _warn_of_settings(self._root, found.pop(reads))
                elif _LOOKS_AROUND.search(text):
                    read.append(found.pop(reads))
        for text in _sources(self._root, sent, kinds=_PIPELINES) if found else ():
            patterns.update(_patterns_in(text) if "jobs:" in text else ())
        read += [one for one in found.values() if self._is_matched(one, sorted(patterns))]
        if read:
            _warn(self._root, tuple(read))

    def _is_matched(self, name: str, patterns: Iterable[str]) -> bool:
        """Whether a wildcard reaches it. A pattern that names it, as `dist/*` does, may be an output."""
        last = name.rstrip("/").rpartition("/")[2]
        others = [*islice((one for one in patterns if last not in one.split("/")), _LOOKS_MAX)]
        if not others:
            return False
        inside = islice(_files_in(self._root / name, entered=[]), _LOOKS_MAX)
        files = [os.path.relpath(one, self._root) for one in inside] if name[-1] == "/" else [name]
        data = [one for one in files if not one.endswith(_SOURCES) and one not in self._sent]
        return any(globs.listed(one, data) for one in others)

    def check(self, ignored: Iterable[str]) -> None:
        """Warn of the data among these, and in ignored folders that had none before."""
        if ignored:
            self._ignored.update(own := [one for one in ignored if "__pycache__" not in one])
            named_paths.note_ignored(own)
        filled = [
            name
            for name, folders in self._empty.copy().items()  # `_missing_in` runs in any thread
            if any(one is None or _status(path) != one for path, one in folders.items())
        ]
        if not (ignored or filled) or not self._warnings_left:
            return
        names: list[str] = []
        kinds: set[str] = set()
        for name in sorted({*ignored, *filled}):
            self._empty.pop(name, None)
            kind = _kind_of(name)
            is_covered = kind in self._named or (kind in kinds and names[_NAMES_SHOWN:])
            if not is_covered and self._is_data(name):
                names.append(name)
                kinds.add(kind)
        if names:
            self._named |= kinds
            self._warnings_left -= 1
            _warn(self._root, tuple(names[: _NAMES_SHOWN + 1]))

    def _own_rules(self, folder: str) -> tuple[Rules, ...]:
        if folder not in self._rules:
            above = self._own_rules(_parent(folder)) if folder else outer_titan_rules(self._root)
            own = rules_of(self._root / folder, below=folder, files=IGNORE_FILES[-1:])
            self._rules[folder] = (*above, *own)
        return self._rules[folder]

    def _is_data(self, name: str) -> bool:
        root, folder, sent = self._root, _parent(name), self._sent
        is_record = name.endswith(".log") and _is_among_data(root, name)  # no tool runs there
        if name in sent or any(
            map(_GENERATED.fullmatch, (folder if is_record else name).split("/"))
        ):
            return False
        if not name.endswith("/"):
            return _may_be_data(name) and not is_ignored(name, self._own_rules(folder))
        rules, began_ns, entered = self._own_rules(folder), time.time_ns(), list[str]()
        files = (os.path.relpath(one, root) for one in _files_in(root / name, entered=entered))
        # Only the names inside it then tell what its files are.
        start = len(name) if _is_output(name) and _is_among_data(root, name) else 0
        if any(
            one not in sent and _may_be_data(one[start:]) and not is_ignored(one, rules)
            for one in files
        ):
            return True
        if _is_output(name):  # polling those would slow down most projects' calls
            return False
        room = _POLLED_MAX - sum(map(len, self._empty.values()))
        if entered and room and not is_ignored(name, rules):  # no watch reports what happens there
            self._empty[name] = {one: _settled(one, before_ns=began_ns) for one in entered[:room]}
        return False


def _reader_of(name: str) -> re.Pattern[str] | None:
    """How code would mention it; None for the private files of tools, and for credentials."""
    *above, last = name.rstrip("/").split("/")
    if last == ".env":
        return _READS_SETTINGS
    is_private = _GENERATED.fullmatch(last) and not _MAY_BE_READ.fullmatch(last)
    if is_private or _CREDENTIALS.search(name) or any(map(_GENERATED.fullmatch, above)):
        return None
    ways = [rf"""["'/]{re.escape(last)}["'/]""", rf"(?<![\w.-]){re.escape(last)}/"]
    if not name.endswith("/"):
        stem, suffix = re.escape(last.partition(".")[0]), re.escape(last.rpartition(".")[2])
        ways.append(rf"""(?:\*[\w.-]*|["'])\.{suffix}\b""")
        ways += [rf"(?:import|from)\b[\w. ]*\b{stem}\b"] if suffix == "so" else []
        ways += [rf"""["']{re.escape(one)}/?["']""" for one in above if suffix == "log"]
    return re.compile("|".join(ways))


def _is_among_data(root: Path, name: str) -> bool:
    folder = _parent(name)
    if not folder or "/." in name or _is_output(folder) or _CREDENTIALS.search(name):
        return False
    with contextlib.suppress(OSError), os.scandir(root / folder) as entries:
        return not any(_OF_PACKAGE.search(one.name) for one in islice(entries, _LOOKS_MAX))
    return False


def _has_no_files(folder: Path) -> bool:
    return not any(files for _, _, files in islice(os.walk(folder), _LOOKS_MAX))


def _may_be_data(file: str) -> bool:
    if _CREDENTIALS.search(file):
        return False
    return not _is_output(file) or _DATA_FILE.search(file) is not None


def _is_output(name: str) -> bool:
    return any(map(_OUTPUT.fullmatch, name.split("/")))


def _parent(name: str) -> str:
    return name[: name.rfind("/", 0, -1) + 1]


def _kind_of(name: str) -> str:
    if name.endswith("/"):
        return re.sub(r"\d+", "0", name)
    return f"{_parent(name)}*.{name.rpartition('.')[2]}"


def _status(path: str) -> Status | None:
    try:
        return Status.of(os.stat(path))  # noqa: PTH116 - speed
    except OSError:
        return None


def _settled(path: str, *, before_ns: int) -> Status | None:
    """None if a later change could leave its status as it is."""
    status = _status(path)
    return status if status and abs(before_ns - status.ctime_ns) > TICK_S * 1e9 else None


def _files_in(folder: Path, *, entered: list[str]) -> Iterator[str]:
    """Its first files that no tool has generated. `entered` gets the folders that were searched."""
    for parent, folders, files in islice(os.walk(folder), _LOOKS_MAX):
        if any(one in files or one in folders for one in _GENERATED_SIGNS) or data_folders.is_data(
            parent
        ):
            folders.clear()
            continue
        entered.append(parent)
        folders[:] = (one for one in folders if not _GENERATED.fullmatch(one))
        yield from (
            f"{parent}/{one}" for one in files[:_LOOKS_MAX] if not _GENERATED.fullmatch(one)
        )


def _patterns_in(text: str) -> Iterator[str]:
    """The relative paths with wildcards in some code."""
    lines = (line for line in text.splitlines() if "*" in line and "/" in line)
    words = (word.removeprefix("./") for line in lines for word in _PATH.findall(line))
    below = (f"**/{one}" for one in _RECURSIVE.findall(text))
    for one in (*words, *below):
        is_simple = 0 < one.count("*") <= _WILDCARDS_MAX
        if is_simple and "/" in one and one.strip("*/.") and is_inside(one):
            yield one


def _sources(root: Path, sent: Iterable[str], *, kinds: tuple[str, ...]) -> Iterator[str]:
    """Those nearest to the root."""
    names = sorted((one.count("/"), one) for one in sent if one.endswith(kinds))
    for _, name in names[:_LOOKS_MAX]:
        with contextlib.suppress(OSError), (root / name).open("rb") as file:
            yield file.read(_SOURCE_BYTES_MAX).decode(errors="replace")


@functools.lru_cache(maxsize=64)
def _warn_of_settings(root: Path, name: str) -> None:
    log.warning(
        "%s is ignored by Git and not uploaded, so jobs lack its variables: give them as `env` or "
        "secrets. A line '%s' in %s silences this warning",
        name,
        line_for(name).removeprefix("!"),
        root / IGNORE_FILES[-1],
    )


@functools.lru_cache(maxsize=64)
def _warn_of_folder(root: Path, name: str) -> None:
    log.warning(
        "jobs lack the folder %s of %s, since all in it is ignored; if they write to it, create it first",
        *(name, root),
    )


@functools.lru_cache(maxsize=64)
def _warn_of_copy(root: Path, name: str) -> None:
    log.warning(
        "jobs that copy or search a folder lack %s in it: ignored files and .git are not uploaded. "
        "A line '%s' in %s silences this warning",
        *(name, line_for(name).removeprefix("!"), root / IGNORE_FILES[-1]),
    )


@functools.lru_cache(maxsize=64)  # a loop of submissions warns once
def _warn(root: Path, names: tuple[str, ...]) -> None:
    log.warning(
        "ignored by Git and not uploaded: %s. If jobs need that, add a line such as '%s' to %s; "
        "without the '!', it silences this warning",
        ", ".join(names[:_NAMES_SHOWN]) + (" and more" if names[_NAMES_SHOWN:] else ""),
        line_for(names[0]),
        root / IGNORE_FILES[-1],
    )
