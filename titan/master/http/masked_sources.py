"""Pipeline files as viewers see them: without the passwords in URLs, like trigger views."""

from __future__ import annotations

from typing import Final

from titan.files.text_files import NotText, text_of
from titan.pipeline_file.tree import SourceText, read_tree
from titan.spec.problems import Problems
from titan.spec.stores import redacted
from titan.spec.triggers import FILES

_SUFFIXES: Final = (".yaml", ".yml", ".json")
_HIDDEN: Final = "# Hidden from viewers: a trigger URL in this file contains a password.\n"


def masked_text(text: str) -> str:
    """The YAML with passwords masked, or a comment if escapes or line breaks prevent that."""
    lines = (line.rpartition("@") for line in text.split("\n"))
    masked = "\n".join(redacted(head + at) + tail for head, at, tail in lines)
    return _HIDDEN if _has_password(masked) else masked


def masked_file(name: str, content: bytes, *, source_name: str) -> bytes:
    """A file of the project, which has a copy of the source and may have other pipelines."""
    if name != source_name and not name.lower().endswith(_SUFFIXES):
        return content
    try:
        text = text_of(content)
    except NotText:
        return content
    masked = masked_text(text)
    return content if masked == text else masked.encode()


def _has_password(text: str) -> bool:
    tree = read_tree(SourceText(text), problems=Problems()) if "triggers" in text else None
    if tree is None or "triggers" not in tree.entries:
        return False
    urls = (one.entries.get(FILES) for one in tree.entries["triggers"].entries.values())
    return any(url is not None and redacted(url.text) != url.text for url in urls)
