"""A bundle that the cluster holds, compared with a local folder or packed again from one."""

from __future__ import annotations

import hashlib
import os
import shutil
import tarfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from titan.common.tar_headers import BoundedHeader
from titan.errors import UserError
from titan.project import import_roots
from titan.project.bundle import Bundle, bundle_files, bundle_project
from titan.project.git_versions import is_in_repository
from titan.project.private_files import sealed_content
from titan.spec.sealed import MAGIC

_GENERATED: Final = ".titan"  # what the client has put beside the project's own files
EXTERNAL_LIST: Final = f"{_GENERATED}/external"  # the top-level names that `--in` has brought


class StoredProject(NamedTuple):
    """The contents of a bundle."""

    files: Mapping[str, bytes]  # SHA-256 by name; no bytes for a sealed one
    links: Mapping[str, str]
    extras: Mapping[str, Path | bytes]  # copies of the files that did not come from the project

    @classmethod
    def read(cls, archive: Path, *, scratch: Path) -> StoredProject:
        """Blocks. Raises `UserError` for what `titan.project.bundle` has not written."""
        files: dict[str, bytes] = {}
        links: dict[str, str] = {}
        extras: dict[str, Path | bytes] = {}
        try:
            with tarfile.open(archive, tarinfo=BoundedHeader) as tar:
                listing = (
                    tar.extractfile(EXTERNAL_LIST) if EXTERNAL_LIST in tar.getnames() else None
                )
                external = {
                    _GENERATED,
                    *os.fsdecode(listing.read() if listing else b"").split("\0"),
                }
                for member in tar:
                    if is_in_repository(member.name) and member.name.split("/")[0] not in external:
                        continue  # made anew whenever the project is packed
                    if member.issym():
                        links[member.name] = member.linkname
                    elif (content := tar.extractfile(member)) is None:
                        continue
                    elif member.name.partition("/")[0] in external:
                        copy = extras[member.name] = scratch / str(len(extras))
                        with copy.open("wb") as file:
                            shutil.copyfileobj(content, file)
                        copy.chmod(member.mode & 0o755 | 0o600)
                        if (sealed := sealed_content(copy)) is not None:
                            extras[member.name] = sealed
                    else:
                        is_sealed = content.read(len(MAGIC)) == MAGIC
                        content.seek(0)
                        digest = hashlib.file_digest(content, "sha256").digest()  # type: ignore[call-overload]
                        files[member.name] = b"" if is_sealed else digest
        except tarfile.TarError:
            raise UserError("the run's code is an uploaded archive, not a project") from None
        return cls(files, links, extras)

    def is_in(self, folder: Path) -> bool:
        """Whether the folder looks like this project: it has most of its files."""
        return 2 * len(self.present(folder)) >= len(self.files) > 0

    def present(self, folder: Path) -> dict[str, Path]:
        """The local counterparts of its files."""
        names = (name for name in self.files if not os.path.isabs(name) and "../" not in name)  # noqa: PTH117
        return {name: folder / name for name in names if os.path.isfile(folder / name)}  # noqa: PTH113

    def differences(self, folder: Path) -> list[str]:
        """The files that have changed or are missing in the folder. Blocks."""
        present = self.present(folder)
        known = ((name, digest) for name, digest in self.files.items() if digest)
        return [name for name, digest in known if _digest(present.get(name)) != digest]

    def repack(self, folder: Path, *, is_whole: bool) -> Bundle:
        """Pack the folder as this bundle was packed. Without `is_whole`, only the files that it had.

        Blocks. Raises `UserError`, and as `bundle_project`.
        """
        present = self.present(folder)
        if self.files and not present:
            raise UserError(
                f"{folder} has none of the run's files, such as {next(iter(self.files))}",
                hint="name the folder that the run was submitted from",
            )
        if not is_whole:
            return bundle_files({**present, **self.extras})
        links = {  # those to import roots exist only in the bundle
            name: target
            for name, target in self.links.items()
            if import_roots.FILE_NAME in self.extras
            and not os.path.lexists(folder / name)
            and (folder / target).exists()
        }
        bundle = bundle_project(folder, beside=self.extras, links=links, split=True)
        ignored = {name: path for name, path in present.items() if name not in bundle.names}
        if not ignored:
            return bundle
        bundle.close()  # they were uploaded in spite of the ignore rules, as with `--in`
        return bundle_project(folder, beside={**ignored, **self.extras}, links=links, split=True)


def _digest(path: Path | None) -> bytes:
    try:
        if path is not None:
            with path.open("rb") as file:
                return hashlib.file_digest(file, "sha256").digest()
    except OSError:
        pass  # unreadable counts as different
    return b""
