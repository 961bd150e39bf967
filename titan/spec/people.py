"""Names that people give of themselves, compared: a phone writes a capital, a paste brings a blank or an
invisible character along, and it is one person all the same.

The state machine asks this, so the answer must be the same under every Python: it goes by the characters of
Unicode 3.2, whose properties never change, and leaves all later ones as they are.
"""

from __future__ import annotations

import unicodedata
from typing import Final

from titan.spec import portable

_UNICODE: Final = unicodedata.ucd_3_2_0
_UNSEEN: Final = frozenset("\u034f\u115f\u1160\u180e\u200b\u3164\uffa0") | {
    chr(code) for code in range(0xFE00, 0xFE10)
}  # that Unicode 3.2 does not count as formatting


def person(name: str) -> str:
    """The name as it is compared: without case, doubled or outer blanks, and what nobody sees."""
    # Even this database orders combining marks by the interpreter's own.
    normal = portable.mapped(lambda part: _UNICODE.normalize("NFKC", part), name)
    return " ".join("".join(map(_folded, normal)).split())


def _folded(char: str) -> str:
    kind = _UNICODE.category(char)
    if kind == "Cf" or char in _UNSEEN:
        return ""
    if kind in ("Cc", "Zs", "Zl", "Zp"):
        return " "
    return char if kind == "Cn" else char.casefold()
