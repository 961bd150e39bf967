"""Option types for durations and sizes, in the syntax of pipeline files."""

from __future__ import annotations

__lazy_modules__ = ["titan.spec.byte_sizes"]

from typing import Any

import click

from titan.spec.byte_sizes import format_size, parse_size
from titan.spec.durations import seconds_in


class Duration(click.types.FloatParamType):
    """`90s`, `1h30m` or a number of seconds, converted to seconds."""

    name = "duration"

    def __init__(self, *, min_s: float = 0) -> None:
        self._min_s = min_s

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        """The seconds."""
        seconds: float | None
        try:
            seconds = float(value)
        except ValueError:
            seconds = seconds_in(value)
        if seconds is None:
            self.fail(f"invalid duration {value!r}: use 90s, 10m or 7d", param, ctx)
        if seconds < self._min_s:
            self.fail(f"expected at least {self._min_s:g}s; got {value!r}", param, ctx)
        return seconds


class Size(click.types.IntParamType):
    """`512MiB` or `4GiB`, converted to bytes."""

    name = "size"

    def __init__(self, *, min_bytes: int = 0) -> None:
        self._min_bytes = min_bytes

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """The bytes."""
        try:
            size = parse_size(str(value))
        except ValueError as why:
            self.fail(str(why), param, ctx)
        if size and isinstance(value, str) and value.strip().isdecimal():
            self.fail(f"{value} needs a unit, such as {value}MiB", param, ctx)
        if size < self._min_bytes:
            self.fail(
                f"expected at least {format_size(self._min_bytes)}; got {value!r}", param, ctx
            )
        return size
