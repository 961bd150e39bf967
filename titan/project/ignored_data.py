"""The warning about data that Git's ignore rules keep out of an upload.

A job that looks for such files with a pattern finds none, and succeeds. What tools generate is not worth a
warning, and neither is what `.titanignore` names: that is a decision about uploads.
"""

from __future__ import annotations

import functools
import logging
import os
import re
from collections.abc import Container, Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Final

from titan.files import data_folders
from titan.project.ignore_rules import IGNORE_FILES, Rules, is_ignored, line_for, rules_of
from titan.project.outer_rules import outer_titan_rules

log = logging.getLogger(__name__)

_NAMES_SHOWN: Final = 3
_LOOKS_MAX: Final = 200  # folders and files that are examined in one ignored folder
_GENERATED: Final = re.compile(
    r"\..*|__\w+__|node_modules|bower_components|vendor|_?deps|wheels|wheelhouse|eggs|v?env"
    r"|(?:.*[-_.])?(?:builds?|dist|caches?|venv)|(?:cmake-)?build[-_.].*|bazel-.*|target|out|bin|obj"
    r"|debug|release|_?site|htmlcov|coverage|.*-reports?|test-results|storybook-static"
    r"|te?mp|(?:.*_)?logs?|wandb|mlruns|.*~"
    r"|.*\.(?:egg|egg-info|dist-info|py[cod]|[oad]|so|dylib|dll|exe|class|whl|log|pid|swp|bak|tmp)",
    re.IGNORECASE,
)
_GENERATED_SIGNS: Final = ("pyvenv.cfg", "conda-meta", "CACHEDIR.TAG", "CMakeCache.txt")
_DATA_FILE: Final = re.compile(
    r"\.(?:[ct]sv|jsonl|ndjson|parquet|feather|arrow|avro|orc|xlsx?|np[yz]|h5|hdf5|nc|mat|pkl|pickle"
    r"|joblib|pth?|ckpt|safetensors|onnx|gguf|tfrecords?|db|sqlite3?|duckdb|dat|fast[aq]|wav|flac|mp[34])"
    r"(?:\.(?:gz|bz2|xz|zst|zip))?$",
    re.IGNORECASE,
)
_SETTINGS: Final = re.compile(  # programs go on with their defaults if these are missing
    r"(?:^|[/_.-])(?:config|conf|settings|params)(?:[_.-][\w.-]*)?\.(?:ya?ml|json|toml|ini|cfg|py)$",
    re.IGNORECASE,
)
_DATA_FOLDER: Final = re.compile(r"(?:^|[/_-])(?:data|datasets?|inputs?|fixtures|samples)[/_-]")
_PLACEHOLDERS: Final = (".gitkeep", ".keep")


def warn_of_ignored_data(root: Path, ignored: Iterable[str], *, sent: Container[str]) -> None:
    """`ignored`: what the walk of `root` passed over; folders end in "/". `sent`: the bundle's names."""

    @functools.cache
    def own_rules(folder: str) -> tuple[Rules, ...]:
        above = (
            own_rules(folder[: folder.rfind("/", 0, -1) + 1]) if folder else outer_titan_rules(root)
        )
        return (*above, *rules_of(root / folder, below=folder, files=IGNORE_FILES[-1:]))

    def is_data(name: str) -> bool:
        folder = name[: name.rfind("/", 0, -1) + 1]
        if name in sent or any(map(_GENERATED.fullmatch, name.split("/"))):
            return False
        if name.endswith("/"):
            files = (os.path.relpath(one, root) for one in _files_in(root / name))
        elif (
            _DATA_FILE.search(name)
            or _SETTINGS.search(name)
            or _DATA_FOLDER.search(folder)
            or any(folder + one in sent for one in _PLACEHOLDERS)
        ):
            files = (one for one in [name])
        else:
            return False
        return any(one not in sent and not is_ignored(one, own_rules(folder)) for one in files)

    if names := tuple(islice(filter(is_data, sorted(ignored)), _NAMES_SHOWN + 1)):
        _warn(root, names)


def _files_in(folder: Path) -> Iterator[str]:
    """Its first files that no tool has generated."""
    for parent, folders, files in islice(os.walk(folder), _LOOKS_MAX):
        if any(one in files or one in folders for one in _GENERATED_SIGNS) or data_folders.is_data(
            parent
        ):
            folders.clear()
            continue
        folders[:] = (one for one in folders if not _GENERATED.fullmatch(one))
        yield from (
            f"{parent}/{one}" for one in files[:_LOOKS_MAX] if not _GENERATED.fullmatch(one)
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
