"""The two forms of an attempt's `detail` that clients act on.

Released workers send no code for these cases and released clients parse them, so their wording is part
of the protocol and must not change. Anything new that clients need gets a field or a `cause` instead.
"""

from __future__ import annotations

import re
from typing import Final

LEFT_BEHIND: Final = "it left behind:"  # followed by the names of undeclared output files


def program_not_found(name: str, *, path: str) -> str:
    """The detail of an attempt whose program is not in PATH."""
    return f"there is no program {name!r} in PATH={path}"


def missing_program(detail: str) -> str:
    """The name in a `program_not_found` detail; "" for any other."""
    found = re.search(r"there is no program '([^']+)' in PATH", detail)
    return found[1] if found else ""
