"""Command lines that do not mean what they seem to: a repeated option, and an empty selector.

Released scripts may rely on both, so they get a warning. A spelling that no release has is refused.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

import click

from titan.cli import aliases

_SAID_KEY: Final = "titan.slips"  # in `click.Context.meta`: a line may be parsed twice
# An empty one, such as an unset variable, makes the command act on more.
_SELECTORS: Final = ("--run", "--pipeline", "--from", "--error", "--only", "--state")
_TARGETS: Final = ("what", "run", "job")


def watch(command: click.Command, path: str) -> None:
    """Checks each line that the command at the canonical `path` parses."""
    make_parser = command.make_parser

    def make_checking_parser(ctx: click.Context) -> Any:
        parser = make_parser(ctx)
        parse = parser.parse_args

        def parse_and_check(args: list[str]) -> Any:
            values, _, order = parsed = parse(args)
            if not ctx.resilient_parsing:
                _check(ctx, path, values=values, order=order)
            return parsed

        parser.parse_args = parse_and_check  # type: ignore[method-assign]
        return parser

    command.make_parser = make_checking_parser  # type: ignore[method-assign]


def _check(
    ctx: click.Context, path: str, *, values: Mapping[str, Any], order: Sequence[click.Parameter]
) -> None:
    for param, count in Counter(order).items():
        value, flag = values.get(str(param.name)), max(param.opts, key=len)
        is_empty = value == "" or (isinstance(value, list | tuple) and "" in value)
        if not isinstance(param, click.Option):
            if is_empty and param.name in _TARGETS:
                _warn(
                    ctx, "an empty argument is ignored, so this command acts as it does without it"
                )
        elif count > 1 and not (param.multiple or param.is_flag or param.count):
            _warn(ctx, f"{flag} takes one value, so only the last counts: {value!r}")
        elif is_empty and flag in _SELECTORS and not path.endswith((" list", " get")):
            if flag in aliases.OPTIONS.get(path, {}).values():
                raise click.UsageError(f"{flag} is empty; give it a value, or leave it out", ctx)
            _warn(ctx, f"{flag} is empty, so this command acts as it does without it")


def _warn(ctx: click.Context, text: str) -> None:
    from titan.cli import output

    said = ctx.meta.setdefault(_SAID_KEY, set())
    if text not in said:
        said.add(text)
        output.say(f"warning: {text}", err=True)
