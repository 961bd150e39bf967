"""The coding agent's working copy. Each attempt builds it again from the pinned commit and its steps."""

import os
import re
import subprocess
from pathlib import Path

FOLDER = Path("candidate")
LISTING_BYTES_MAX = 40_000
FILE = re.compile(r"^FILE: (\S+)\s*\n(`{3,})\w*\n(.*?)^\2$", re.MULTILINE | re.DOTALL)


def git(*words: str, **env: str) -> str:
    FOLDER.mkdir(exist_ok=True)
    return subprocess.check_output(
        ["git", *words], cwd=FOLDER, env=os.environ | env, text=True
    ).strip()


def head_of(repository: str) -> tuple[str, str]:
    """Its default branch, and the commit that it is at."""
    _, ref, _, at, *_ = git("ls-remote", "--symref", "--", repository, "HEAD").split()
    return ref.removeprefix("refs/heads/"), at


def clone(repository: str, at: str) -> None:
    git("clone", "--quiet", "--config", "core.symlinks=false", "--", repository, ".")
    git("reset", "--quiet", "--hard", at)


def listing() -> str:
    """The text files, as many as fit into a prompt."""
    parts, left = [], LISTING_BYTES_MAX
    for name in git("ls-files", "-z").split("\0"):
        path = FOLDER / name
        if (
            path.is_file()
            and path.stat().st_size <= left
            and b"\0" not in (data := path.read_bytes())
        ):
            parts.append(f"FILE: {name}\n```\n{data.decode(errors='replace')}```")
            left -= len(data)
    return "\n".join(parts)


def write(answer: str) -> str:
    """Write the files of a model's answer; answers what is wrong with it."""
    files = {Path(name): text for name, _, text in FILE.findall(answer)}
    for path in files:
        if path.is_absolute() or {"..", ".git"} & set(path.parts) or (FOLDER / path).is_dir():
            return f"{path} is no file of the project."
    for path, text in files.items():
        (FOLDER / path).parent.mkdir(parents=True, exist_ok=True)
        (FOLDER / path).write_text(text)
    git("add", "--all")
    return "" if git("status", "--porcelain") else "Your answer changed no file."


def commit(message: str, *, at: float) -> str:
    """With a fixed date every attempt makes the same commit."""
    who = {"NAME": "Coding agent", "EMAIL": "agent@example.org", "DATE": f"{int(at)} +0000"}
    env = {f"GIT_{role}_{key}": who[key] for role in ("AUTHOR", "COMMITTER") for key in who}
    git("commit", "--quiet", "--no-gpg-sign", "--message", message, **env)
    return git("rev-parse", "HEAD")
