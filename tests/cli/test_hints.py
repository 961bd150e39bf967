"""The commands and options that Titan's messages, hints and help texts name exist."""

from __future__ import annotations

import ast
import functools
import itertools
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from titan.cli import main
from titan.cli.groups import Group

ROOT = Path(__file__).parents[2]
UNKNOWN = "…"  # stands for the fields of an f-string
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*[a-z0-9](?![\w…-])")
# Without quotes, a command ends at the next punctuation.
COMMAND = re.compile(r"`titan ([^`]+)`|(?<![\w./-])titan (\S.*?)(?=$|[;,)|`]|[.:]\s| {2})", re.M)
# Texts that only look like Titan's commands or options.
OTHER = (
    "from titan import",
    "titan for a master",  # a Unix user
    "titan in the project's environment",
    "titan fast digest",
    "--client-id titan ",
    "useradd --system",
    "--force-reinstall",  # of pip
    "--constraint=",  # of sbatch
)
FROZEN = "titan/spec/replay"  # Old logs have hashed its texts.
PASSES_OPTIONS_TO = {"install": ("node", "worker")}


@functools.cache
def commands() -> dict[str, click.Command]:
    def walk(path: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
        yield path, command
        if isinstance(command, Group):
            for name in command.list_commands(click.Context(command)):
                yield from walk(f"{path} {name}".strip(), command.at(name))

    return dict(walk("", main.cli))


def flags(command: click.Command) -> set[str]:
    others = [commands()[name] for name in PASSES_OPTIONS_TO.get(command.name, ())]
    params = [param for one in (command, *others) for param in one.params]
    return {"--help", *(flag for one in params for flag in one.opts + one.secondary_opts)}


def resolve(line: str) -> tuple[click.Command | None, str]:
    """Return the line's command, or None if that is not fixed, and what is wrong with the line."""
    context, command = click.Context(main.cli), main.cli
    words = line.partition(" -- ")[0].split()
    while isinstance(command, Group) and words and not words[0].startswith("-"):
        if not re.fullmatch("[a-z][a-z-]*", words[0]):
            return None, ""
        found = command.get_command(context, words[0])
        if found is None and any(isinstance(one, click.Argument) for one in command.params):
            break
        if found is None:
            return None, f"no command {words[0]}"
        command, words = found, words[1:]
    if command.name in ("run", "deploy"):  # what follows a script is passed to it
        words = list(itertools.takewhile(lambda one: not one.endswith((".py", ".sh")), words))
    return command, " ".join(sorted(set(OPTION.findall(" ".join(words))) - flags(command)))


def texts(node: ast.AST, *, is_hint: bool = False) -> Iterator[tuple[int, str, bool]]:
    """Yield the line of each string, its text, and whether it is part of an error or a hint."""
    if isinstance(node, ast.JoinedStr):
        parts = (one.value if isinstance(one, ast.Constant) else UNKNOWN for one in node.values)
        yield node.lineno, "".join(parts), is_hint
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.lineno, node.value, is_hint
    names = [
        getattr(node, "arg", ""),
        *(getattr(one, "id", "") for one in getattr(node, "targets", ())),
    ]
    is_hint = is_hint or isinstance(node, ast.Raise) or "hint" in names
    for child in ast.iter_child_nodes(node):
        if not (isinstance(node, ast.JoinedStr) and isinstance(child, ast.Constant)):
            yield from texts(child, is_hint=is_hint)


def mistakes(source: str, *, module: str) -> Iterator[str]:
    """A bare option in a hint belongs to a command that the hint names or that its module defines.

    In other modules, any command may have it.
    """
    mounted = commands().values()
    defined = vars(sys.modules[module]).values() if module in sys.modules else ()
    own = [one for one in defined if isinstance(one, click.Command)]
    for line, written, is_hint in texts(ast.parse(source)):
        text = re.sub("|".join(OTHER), "", re.sub(r" *\\\n *", " ", written))
        meant = list(own)
        for found in COMMAND.finditer(text):
            command, wrong = resolve(found[1] or found[2])
            meant += [command] if command else mounted
            if wrong:
                yield f"{module}:{line}: titan {found[1] or found[2]}: {wrong}"
        bare = OPTION.findall(re.sub("`[^`-][^`]*`", "", COMMAND.sub("", text))) if is_hint else ()
        for option in bare:
            if not any(option in flags(one) for one in (meant if own else mounted)):
                yield f"{module}:{line}: {option}"


def test_every_command_and_option_in_the_source_exists() -> None:
    found = [
        mistake
        for path in sorted([*ROOT.glob("titan/**/*.py"), *ROOT.glob("titan_sdk/**/*.py")])
        if not path.is_relative_to(ROOT / FROZEN)
        and re.search("titan [a-z-]|--[a-z]", source := path.read_text())
        for mistake in mistakes(
            source, module=".".join(path.relative_to(ROOT).with_suffix("").parts)
        )
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    "source",
    [
        'say("see `titan stats`")',
        'say(f"see `titan cluster backups make {place}`")',
        'say(f"next: titan logs {run} --job a")',
        'raise UserError("too many", hint=f"use --masters {count}")',
    ],
)
def test_a_wrong_name_is_found(source: str) -> None:
    assert len(list(mistakes(source, module="titan.cli.servers.up"))) == 1
