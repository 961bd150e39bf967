"""What an install line runs once it has checked the digest. Needs only Python's standard library.

The master appends a call of `main`. It installs Titan with the SSH provider's installer, and leaves the
rest to `titan.cli.tools.join` in the new environment.
"""

import argparse
import configparser
import hashlib
import os
import secrets
import shutil
import ssl
import subprocess
import sys
import urllib.request
from pathlib import Path

# Python 3.6 of RHEL 8 must be able to parse this file, or it would not get this far.
if sys.version_info < (3, 9):  # noqa: UP036
    sys.exit(
        "error: this line needs Python 3.9 or later; replace its `python3`, as with `python3.11`"
    )

SYSTEM = Path("/opt/titan")
TIMEOUT_S = 60


def main(offer: dict[str, str]) -> None:
    """`offer` describes the master and its release. Options that are not known here are the service's."""
    parser = argparse.ArgumentParser(prog="the install line", allow_abbrev=False)
    parser.add_argument("url", help=argparse.SUPPRESS)
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--wheels", type=Path, metavar="DIR", help="a folder with the dependencies")
    source.add_argument("--index-url", metavar="URL", help="the package index that has them")
    given, words = parser.parse_known_args()
    if given.wheels and not given.wheels.is_dir():
        sys.exit(f"error: {given.wheels} is not a folder")
    token = words[0] if words else ""
    is_machine = token.startswith(("titan-join-master-", "titan-join-worker-"))
    if is_machine and (os.geteuid() != 0 or not Path("/run/systemd/system").exists()):
        sys.exit("error: a master or worker needs root and systemd to join with this line")
    is_system = is_machine or (not token and os.geteuid() == 0)
    os.umask(0o022)
    try:
        python = (is_system and _own_python(offer)) or _installed(offer, given, is_system=is_system)
    except OSError as error:
        sys.exit(f"error: {error}")
    join = [str(python), "-I", "-m", "titan.cli.tools.join", offer["master"], offer["http_port"]]
    os.execv(python, [*join, *words])  # noqa: S606 - no shell is wanted


def _own_python(offer: dict[str, str]) -> "Path | None":
    """That of a Titan which the Debian package or pip has installed. It is used, and never replaced."""
    program = SYSTEM / "bin/titan"
    python = program.resolve().with_name("python")
    if not program.exists() or (python.parents[2] / "constraints.txt").exists():
        return None
    said = subprocess.run(
        [program, "--version"], capture_output=True, text=True, check=False
    ).stdout
    if offer["version"] not in said.split():
        sys.exit(
            f"error: {SYSTEM} has {said.strip()}, and the master has {offer['version']}\n"
            "hint: upgrade it in the way it was installed, or remove it"
        )
    return python


def _installed(offer: dict[str, str], given: argparse.Namespace, *, is_system: bool) -> Path:
    """The Python of the release's environment, which is built if necessary."""
    root = SYSTEM if is_system else Path.home() / ".local/share/titan"
    extras = offer["extras"].split() if is_system else []
    release = offer["release"] if is_system else f"{offer['release']}-client"
    link = root / "releases" / f"{release}-{os.uname().machine}"
    if not (link / "bin/python").exists():
        sys.stderr.write(f"installing Titan {offer['version']} in {root}\n")
        build = root / "builds" / secrets.token_hex(6)
        build.mkdir(parents=True)
        try:
            _build(offer, given, build=build, release=release, extras=extras, is_system=is_system)
        finally:
            if link.resolve() != build.resolve() / "venv":
                shutil.rmtree(build, ignore_errors=True)
    return link.readlink() / "bin/python"


def _build(
    offer: dict[str, str],
    given: argparse.Namespace,
    *,
    build: Path,
    release: str,
    extras: list[str],
    is_system: bool,
) -> None:
    root, index = build.parents[1], given.index_url or _index_of_pip()
    source = ["--no-index", "--find-links", str(given.wheels.resolve())] if given.wheels else []
    (build / offer["wheel_name"]).write_bytes(_download(f"{given.url}/wheel", offer["wheel"]))
    (build / "constraints.txt").write_text(offer["constraints"])
    here = os.uname()
    if offer["platform"] == f"{here.sysname} {here.machine}":
        (build / "uv").write_bytes(_download(f"{given.url}/uv", offer["uv"]))
        (build / "uv").chmod(0o755)
    elif not shutil.which("uv"):
        _uv_by_pip(offer, build=build, source=source or (["--index-url", index] if index else []))
    variables = {
        "root": str(root),
        "place": "",
        "build": build.name,
        "release": release,
        "python": sys.executable if sys.version_info >= (3, 11) else offer["python"],
        "index": "" if source else index,
        "module": "titan.exec.app" if is_system else "titan.cli.main",
        # Service users can neither enter root's home nor write bytecode here.
        "UV_PYTHON_INSTALL_DIR": str(root / "python"),
        "UV_COMPILE_BYTECODE": "1",
        "UV_NO_CACHE": "1",
    }
    install = ["sh", "-c", offer["install"], "sh", *source, *extras]
    if subprocess.run(install, env={**os.environ, **variables}, check=False).returncode:
        sys.exit(
            "error: Titan's dependencies could not be installed\n"
            "hint: add --index-url URL or --wheels DIR with the master's versions to the line"
        )


def _download(url: str, digest: str) -> bytes:
    """The digest stands in for the server's certificate."""
    anybody = ssl._create_unverified_context()  # noqa: S323
    with urllib.request.urlopen(url, timeout=TIMEOUT_S, context=anybody) as answer:  # noqa: S310
        data: bytes = answer.read()
    if hashlib.sha256(data).hexdigest() != digest:
        sys.exit(f"error: {url} has another SHA-256")
    return data


def _index_of_pip() -> str:
    """uv does not read pip's settings, where most sites name their index."""
    if os.environ.get("UV_DEFAULT_INDEX") or os.environ.get("UV_INDEX_URL"):
        return ""
    settings, home = configparser.RawConfigParser(strict=False), Path.home()
    system = ["/etc/xdg/pip/pip.conf", "/etc/pip.conf"]
    settings.read([*system, f"{home}/.pip/pip.conf", f"{home}/.config/pip/pip.conf"])
    found = [
        settings.get(section, key, fallback="")
        for section in ("install", "global")
        for key in ("index-url", "index_url")
    ]
    return os.environ.get("PIP_INDEX_URL") or next(filter(None, found), "")


def _uv_by_pip(offer: dict[str, str], *, build: Path, source: list[str]) -> None:
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--target", str(build / "pip")]
    if subprocess.run([*pip, *source, f"uv=={offer['uv_version']}"], check=False).returncode:
        sys.exit(f"error: install uv or pip here, because the master is {offer['platform']}")
    (build / "pip/bin/uv").rename(build / "uv")
    shutil.rmtree(build / "pip")
