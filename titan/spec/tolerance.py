"""`allow_failure` and `fail_fast` as people declare them. `titan/fsm/results/tolerance.py` acts on them.

`JobSpec.allow_failure` is text: "" for none, "true" for any, a number of items such as "4", a share of
them such as "2.5%", or an expression that comes to one of these.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from titan.spec import portable, scalars, values
from titan.spec.model import JobSpec

ANY: Final = "true"
CALLER: Final = (
    "caller"  # set by `task.submit` inside a task, which fails unless it handles the error
)
SCHEMA: Final[Mapping[str, Any]] = {"type": ["boolean", "integer", "string"], "minimum": 0}

_COUNT: Final = re.compile(r"[0-9]{1,9}")
_SHARE: Final = re.compile(r"([0-9]{1,3}(?:\.[0-9]{1,6})?) ?%")
_WHOLE: Final = 100_000_000  # in millionths of a percent
_FORMS: Final = "must be true, false, a number of items such as 4, or a share of them such as 5%"


def read(value: object) -> str:
    """Return the value of `JobSpec.allow_failure`. Raises `ValueError`."""
    if not isinstance(value, str | int):
        raise ValueError(_FORMS)
    text = values.text_of(value)
    if "${{" in text:
        return text
    if _COUNT.fullmatch(text):
        return text if portable.to_int(text) else ""
    if (share := _SHARE.fullmatch(text)) and _millionths(share[1]) <= _WHOLE:
        return f"{share[1]}%"
    try:
        return ANY if scalars.truth(text) else ""
    except ValueError:
        raise ValueError(_FORMS) from None


def allowed(text: str, *, items: int) -> int:
    """How many of so many items may fail. A share is rounded down."""
    if text.endswith("%"):
        return _millionths(text[:-1].strip()) * items // _WHOLE
    return items if text == ANY else portable.to_int(text or "0")


def _millionths(percent: str) -> int:
    """Exact, since 29% of 100 is 28.999… as a float."""
    whole, _, fraction = percent.partition(".")
    return portable.to_int(whole + fraction.ljust(6, "0"))


def why_not(spec: JobSpec, *, has_items: bool) -> str:
    """What is wrong with the two fields of this job; "" when nothing is."""
    if spec.fail_fast and not has_items:
        return "fail_fast requires foreach"
    text = spec.allow_failure
    if text and spec.type not in ("run", "pipeline"):
        return f"allow_failure requires a job of type run or pipeline, not {spec.type}"
    if (
        not text
        or (text == CALLER and not has_items)
        or (spec.expressions and values.is_expression(text))
    ):
        return ""
    if not (text == ANY or _COUNT.fullmatch(text) or _SHARE.fullmatch(text)):
        return f"allow_failure {_FORMS}"
    if text != ANY and not has_items:
        return "allow_failure: a number or share requires foreach; for this job, write true"
    return ""
