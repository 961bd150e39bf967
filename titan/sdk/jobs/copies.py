"""One copy of a job per item: `{}` in its command, environment or output files stands for the item.

`{.}`, `{/}`, `{//}` and `{/.}` are parts of a path, as in GNU Parallel. An item is data, by the same rules
as the value of an expression (`titan/spec/quoting`).
"""

from __future__ import annotations

import glob
import os
import posixpath
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from titan.errors import InvalidSpec
from titan.ids import JobId
from titan.spec import globs, templates
from titan.spec.file_names import readable, to_text
from titan.spec.model import JobSpec
from titan.spec.quoting import shell_syntax, template
from titan.spec.quoting.interpreters import SHELL, code_in, language_of
from titan.spec.quoting.slots import MARK, CannotQuote, Word

_VARIABLE: Final = "TITAN_EACH_"
_PARTS: Final[Mapping[str, Callable[[str], str]]] = {
    "{}": str,
    "{.}": lambda path: posixpath.splitext(path)[0],
    "{/}": lambda path: posixpath.basename(path.rstrip("/")),
    "{//}": lambda path: posixpath.dirname(path.rstrip("/")) or ".",
    "{/.}": lambda path: posixpath.splitext(posixpath.basename(path.rstrip("/")))[0],
}
_PADDING: Final = re.compile(r"(?<![^-])0+(?=[0-9]+$)")  # would make 010 octal in $(( ))
_SH_C: Final = re.compile(r"-[a-z]*c[a-z]*")
_PLACEHOLDER: Final = re.compile("|".join(map(re.escape, _PARTS)))


def copies(spec: JobSpec, items: Iterable[tuple[str, bytes]]) -> Iterator[JobSpec]:
    """A job for each name and item, `ID.NAME`. Without a `{}` anywhere the item is the last argument.

    Raises `InvalidSpec`.
    """
    try:
        copier = _Copier(spec)
        for name, item in items:
            yield copier.copy(name, os.fsdecode(item))
    except CannotQuote as why:
        raise InvalidSpec(readable(f"{{}} in the command: {why}")) from None


class _Copier:
    """A job whose command is parsed once for all items."""

    def __init__(self, spec: JobSpec) -> None:
        self._spec = spec
        self._env = {name: text for name, text in spec.env.items() if _PLACEHOLDER.search(text)}
        line, words = os.fsdecode(spec.shell), [os.fsdecode(one) for one in spec.argv + spec.args]
        has_place = bool(self._env) or any(map(_PLACEHOLDER.search, (line, *words)))
        if spec.argv and not has_place and _would_lose_item(words):
            words[-1:] = _with_last_argument(words[-1]), words[0]  # the script and its $0
        is_sh_c = bool(spec.argv) and _is_sh_c(words)
        if is_sh_c and len(words) == 3:
            words.append(words[0])  # $0
        if not has_place or is_sh_c or _PLACEHOLDER.search(line):
            words.append("{}")  # a script also finds the item in its last positional parameter
        if line and not has_place:
            line = _with_last_argument(line)
        self._words = words
        texts = words if spec.argv else [line]
        pieces = tuple(tuple(_PLACEHOLDER.split(text)) for text in texts)
        self._parts = [_PARTS[one] for text in texts for one in _PLACEHOLDER.findall(text)]
        self._template = (
            template.of_arguments(pieces, may_be_program=not is_sh_c)
            if spec.argv
            else template.of_script(pieces[0])
        )

    def copy(self, name: str, item: str) -> JobSpec:
        """The job for one item."""
        spec = self._spec
        # Expressions are the template's alone.
        escape = templates.escaped if spec.expressions else str
        prefix = _VARIABLE if readable(item) == item else None  # a job's environment is UTF-8
        values = [
            _PADDING.sub("", part(item)) if slot.is_number else part(item)
            for part, slot in zip(self._parts, self._template.slots, strict=True)
        ]
        words, variables = self._template.fill(values, prefix=prefix, escape=escape)
        if not spec.argv:
            words += [_substituted(word, item, escape) for word in self._words]
        for key, text in self._env.items():
            variables[key] = _substituted(text, readable(item), escape)
        encoded = tuple(map(os.fsencode, words))
        return replace(
            spec,
            id=JobId(f"{spec.id}.{name}"),
            shell=b"" if spec.argv else encoded[0],
            argv=encoded[: len(spec.argv)],
            args=encoded[len(spec.argv) or 1 :],
            env=spec.env | variables if variables else spec.env,
            artifacts_out=tuple(_output(pattern, item) for pattern in spec.artifacts_out),
        )


def _substituted(text: str, item: str, escape: Callable[[str], str]) -> str:
    return _PLACEHOLDER.sub(lambda found: escape(_PARTS[found[0]](item)), text)


def _output(pattern: str, item: str) -> str:
    if not _PLACEHOLDER.search(pattern):
        return pattern
    try:
        return globs.clean(_substituted(pattern, to_text(item), glob.escape))
    except ValueError as why:
        raise InvalidSpec(str(why)) from None


def _is_sh_c(words: list[str]) -> bool:
    """Whether the command is `sh -c SCRIPT` with a placeholder in the script."""
    if len(words) < 3 or words[1] != "-c" or not _PLACEHOLDER.search(words[2]):
        return False
    code = code_in([Word(one) for one in words[:3]])
    return code is not None and code.language == SHELL


def _would_lose_item(words: list[str]) -> bool:
    """Whether the command ends with `sh -c SCRIPT`, so that one more argument is an unused `$0`."""
    if len(words) < 3 or not _SH_C.fullmatch(words[-2]) or re.search(r"\$\{?#?0", words[-1]):
        return False
    code = code_in([Word(one) for one in words])
    return bool(code and code.language == SHELL and code.has_environment and code.word)


def _with_last_argument(line: str) -> str:
    """The script with `{}` after its last command, unless it reads its positional parameters."""
    if language_of(line) != SHELL:
        return line
    script = shell_syntax.parse(Word(line.replace(MARK, " ")))
    commands = [[word.text for word in one.words] for one in script.commands]
    if script.reads_arguments or any(one[:1] == ["for"] and "in" not in one for one in commands):
        return line
    if script.end is None:
        raise InvalidSpec(
            "the command does not use the item", hint="write {} where the item belongs"
        )
    return f"{line[: script.end]} {{}}{line[script.end :]}"
