"""Looking into folders that running masters, workers and jobs are changing."""

import contextlib


def matching(folder, pattern):
    """List what `folder.glob` finds. In Python 3.11, that fails if a subfolder disappears meanwhile."""
    while True:
        with contextlib.suppress(FileNotFoundError):
            return list(folder.glob(pattern))


def contents(folder, pattern="**/*"):
    """Return the bytes of each regular file by its path, except of those that disappear meanwhile."""
    found = {}
    for path in matching(folder, pattern):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file() and not path.is_symlink():
                found[path] = path.read_bytes()
    return found
