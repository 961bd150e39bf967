"""Writing plain data as YAML that Titan's loader reads back with the same values."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import yaml


class _Dumper(yaml.SafeDumper):
    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
        super().increase_indent(flow, indentless=False)

    def ignore_aliases(self, data: Any) -> bool:
        return True

    def represent_data(self, data: Any) -> yaml.Node:
        if isinstance(
            data, str
        ):  # quoted unless it starts with a letter: it could be read as a number
            style = "|" if "\n" in data else None if data[:1].isalpha() else "'"
            return self.represent_scalar("tag:yaml.org,2002:str", data, style)
        if isinstance(data, float) and "." not in repr(data):  # the loader keeps `1.0e-05` as text
            return self.represent_scalar("tag:yaml.org,2002:str", repr(data))
        if isinstance(data, list | tuple):
            return self.represent_sequence("tag:yaml.org,2002:seq", data, flow_style=_is_flat(data))
        return super().represent_data(data)


def _is_flat(items: Sequence[object]) -> bool:
    return not any(isinstance(one, dict | list | tuple) or "\n" in str(one) for one in items)


def to_yaml(data: dict[str, Any]) -> str:
    """Block style, with lists of scalars on one line. Lines are never wrapped."""
    return yaml.dump(data, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=2**31)
