"""`UntrackedValue` channels that hold counts, as those of LangChain's middleware for call limits do.

No checkpoint holds such channels, since they may have secrets or connections. A retry needs the counts, so
they are kept in the metadata of the call's checkpoints.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from langgraph.channels import UntrackedValue

COUNTS: Final = "titan_counts"  # in a checkpoint's metadata
_TYPES: Final = (int, dict[str, int])


def lost_channel(channels: Mapping[str, Any]) -> str:
    """The name of an untracked channel that holds something else; "" if there is none."""
    untracked = (name for name, one in channels.items() if isinstance(one, UntrackedValue))
    return next((name for name in untracked if channels[name].typ not in _TYPES), "")


def counts_of(channels: Mapping[str, Any]) -> str:
    """For the metadata."""
    untracked = ((name, one) for name, one in channels.items() if isinstance(one, UntrackedValue))
    return json.dumps({name: one.get() for name, one in untracked if one.is_available()})


def restore_counts(channels: Mapping[str, Any], text: str) -> None:
    """The inverse of `counts_of`."""
    for name, value in json.loads(text).items():
        channels[name].update([value])
