"""Which files of a project are private: credentials, keys, `.env` files and those of mode 600.

A credential stays at home unless the user asks for it (`ignore.py`). A private file that travels is
sealed (`titan/spec/sealed.py`). A key under another name may be a fixture, so it is sealed too.
"""

from __future__ import annotations

import base64
import heapq
import os
import re
import threading
from pathlib import Path
from typing import Final

from titan.errors import LimitExceeded
from titan.limits import KIB, SEALED_BYTES_MAX
from titan.project.bundle_entry import Entry, changed, unreadable
from titan.spec.file_names import named
from titan.spec.sealed import MAGIC

# Names further files to seal. It travels, so that whoever packs the files again seals them too.
LIST_NAME: Final = ".titan/sealed"

DOTENV: Final = ".env"  # programs load it without naming it

_STORES: Final = re.compile(
    r"""(?:^|/)(?:
        \.(?:ssh|gnupg|password-store|config/gcloud|aws/(?:sso|cli)/cache)/.+
        | [._]netrc | \.pypirc | \.git-credentials | \.pgpass | \.s3cfg | \.boto | \.vault-token
        | \.databrickscfg | \.dockercfg | \.docker/config\.json | \.kube/config | \.?kubeconfig
        | \.aws/credentials | \.azure/(?:accessTokens|msal_token_cache|service_principal_entries)\.\w+
        | \.config/(?:gh/hosts\.yml|git/credentials|rclone/rclone\.conf|containers/auth\.json)
        | \.(?:cargo|gem|terraform\.d)/credentials[.\w]* | \.kaggle/kaggle\.json
        | \.(?:cache/)?huggingface/(?:token|stored_tokens) | application_default_credentials\.json
        | [^/]+\.(?:p12|pfx|ppk)
    )$""",
    re.VERBOSE,
)
_SETTINGS: Final = re.compile(
    r"[^/]*\.env|\.env[-._~](?!.*(?:example|sample|template|dist)$).*|\.envrc|\.flaskenv"
)
_KEY: Final = re.compile(rb"-----BEGIN [A-Z0-9 ]*PRIVATE KEY")
_OTHER_SETTINGS: Final = (".streamlit/secrets.toml", ".my.cnf")
# The header and, soon after it, a line of the key. Code that handles keys has only the header.
_WHOLE_KEY: Final = re.compile(_KEY.pattern + rb"[A-Z ]*-----.{0,200}?[A-Za-z0-9+/]{60}", re.DOTALL)
_PEM_IN_BASE64: Final = re.compile(rb"LS0tLS1CRUdJTi[A-Za-z0-9+/]{42}")  # as in a kubeconfig
# A sequence that begins with its version, as in PKCS #8, PKCS #1 and SEC 1.
_DER_KEY: Final = re.compile(rb"(?s)\x30(?:[\0-\x7f]|\x81.|\x82..)\x02\x01[\0\x01][\x02\x04\x30]")
_JWK_PRIVATE_PART: Final = re.compile(rb'"d"\s*:\s*"[\w-]{40}')
_NPM_TOKEN: Final = re.compile(rb"_auth|_password")
_KEY_SUFFIXES: Final = (".pem", ".key", ".p8", ".asc")
_KEY_BYTES_MAX: Final = 64 * KIB  # with a chain of certificates
_SEARCHED_BYTES: Final = range(48, 16 * KIB)  # from an Ed25519 key in DER
_SEARCHED_FILES_MAX: Final = 1000  # a large project's unchanged files are otherwise never opened
_UMASK_LOCK: Final = threading.Lock()
_TELLING_NAME: Final = re.compile("key|secret|cred|account|id_")


def is_credential(name: str, *, source: str | Path | bytes, size: int, is_private: bool) -> bool:
    """Return whether a file is a private key or a well-known store. `is_private`: by its mode."""
    if not size:
        return False
    base = name.rpartition("/")[2]
    is_candidate = base.endswith(_KEY_SUFFIXES) or (
        "." not in base and (is_private or base.startswith("id_") or base.endswith("key"))
    )
    if is_candidate and size <= _KEY_BYTES_MAX and _KEY.search(_head(source)):
        return True
    return _STORES.search(name) is not None


def can_be_sealed(file: Path) -> bool:
    """Return whether a `.env` file can travel unasked. A link's target or a large file is not sealed."""
    is_readable = os.access(file, os.R_OK) and file.is_file() and not file.is_symlink()
    return is_readable and file.stat().st_size <= SEALED_BYTES_MAX


def with_owner_only_listed(entries: list[Entry]) -> list[Entry]:
    """Return the entries with a list that also names the files that only their owner may read."""
    if not (names := _owner_only(entries)):
        return entries
    content = b"\0".join(map(os.fsencode, sorted(names | listed_in(entries))))
    others = [one for one in entries if one.name != LIST_NAME]
    return [*others, Entry(LIST_NAME, content, len(content))]


def _owner_only(entries: list[Entry]) -> set[str]:
    """A mode says nothing where every file gets it. A job has the list of those that were chosen."""
    private = [one for one in entries if one.is_private and one.size and not _is_private(one)]
    if not private or "TITAN_ATTEMPT" in os.environ or _umask() & 0o044 == 0o044:
        return set()
    if all(one.is_private for one in entries if isinstance(one.source, str | Path)):
        private = [one for one in private if Path(str(one.source)).parent.stat().st_mode & 0o044]
    return {one.name for one in private}


def _umask() -> int:
    """It can only be read by setting it, so another thread's new file may become private meanwhile."""
    with _UMASK_LOCK:
        os.umask(mask := os.umask(0o077))
    return mask


def listed_in(entries: list[Entry]) -> set[str]:
    """Return the names in the list of files to seal, such as those of `env_file`."""
    lists = (_content_of(one) for one in entries if one.name == LIST_NAME and one.size)
    return {os.fsdecode(name) for one in lists for name in one.split(b"\0")}


def _is_private(entry: Entry) -> bool:
    """Return whether a file must be sealed, or is already."""
    source, base = entry.source, entry.name.rpartition("/")[2]
    assert source is not None
    if isinstance(source, bytes) and source.startswith(MAGIC):
        return True
    if ("env" in base and _SETTINGS.fullmatch(base)) or entry.name.endswith(_OTHER_SETTINGS):
        is_data = entry.size > SEALED_BYTES_MAX and base[0] != "." and b"\0" in _head(source)
        return not is_data  # such as the environment map of a 3D scene
    if base == ".npmrc":
        return _NPM_TOKEN.search(_head(source)) is not None
    return is_credential(entry.name, source=source, size=entry.size, is_private=entry.is_private)


def _with_keys(entries: list[Entry]) -> set[str]:
    """Return the names of small files that contain a key. Telling names and upper folders come first."""
    likeliest = heapq.nsmallest(
        _SEARCHED_FILES_MAX,
        (one for one in entries if one.size in _SEARCHED_BYTES),
        key=lambda one: (not _TELLING_NAME.search(one.name), one.name.count("/"), one.name),
    )
    return {one.name for one in likeliest if _has_key(_head(one.source or b""))}


def _has_key(content: bytes) -> bool:
    return bool(
        _WHOLE_KEY.search(content)
        or _DER_KEY.match(content)
        or (b'"kty"' in content and _JWK_PRIVATE_PART.search(content))
        or any(_KEY.match(base64.b64decode(one)) for one in _PEM_IN_BASE64.findall(content))
    )


def private_among(entries: list[Entry]) -> list[Entry]:
    """Return the files to seal, each with its content as `source`, since the upload may be much later.

    Raises `LimitExceeded`, `InvalidSpec` and `Conflict`.
    """
    listed = listed_in(entries)
    listed |= _with_keys(entries)
    found = sorted(one for one in entries if one.size and (one.name in listed or _is_private(one)))
    if sum(one.size for one in found) > SEALED_BYTES_MAX:
        largest = sorted(found, key=lambda one: -one.size)
        raise LimitExceeded(
            f"private files are sealed, and can have at most {SEALED_BYTES_MAX} bytes together: "
            f"{named([one.name for one in largest])}",
            hint="a file is private if only its owner may read it, or if it is named like .env. Use "
            "`chmod go+r` or another name for one without credentials, or add it to .titanignore",
        )
    return [one._replace(source=_content_of(one)) for one in found]


def _content_of(entry: Entry) -> bytes:
    assert entry.source is not None
    try:
        return entry.source if isinstance(entry.source, bytes) else Path(entry.source).read_bytes()
    except PermissionError as error:
        raise unreadable(error) from None
    except FileNotFoundError:
        raise changed(entry.source) from None


def sealed_content(file: Path) -> bytes | None:
    """Return the content of a file from a bundle if it is sealed."""
    with file.open("rb") as stream:
        return MAGIC + stream.read() if stream.read(len(MAGIC)) == MAGIC else None


def _head(source: str | Path | bytes) -> bytes:
    if isinstance(source, bytes):
        return source[:_KEY_BYTES_MAX]
    try:
        with open(source, "rb") as file:
            return file.read(_KEY_BYTES_MAX)
    except OSError:
        return b""  # Packing reports it.
