"""Instructions that tell the time. A replay gets the times that the earlier attempt told the model.

Only the times are recorded: the rest may hold secrets, and must not differ unnoticed.
"""

from __future__ import annotations

import calendar
import datetime
import inspect
import re
from typing import Final

from titan.compat.agents import keep_released_name
from titan.compat.agents.object_changes import is_library, variables_of
from titan.sdk import step

keep_released_name(globals())

_CLOCKS: Final = frozenset(("now", "utcnow", "today", "time", "ctime"))
_MONTH: Final = "|".join((*calendar.month_name[1:], *calendar.month_abbr[1:]))
_DAY: Final = "|".join((*calendar.day_name, *calendar.day_abbr))
_TIME: Final = re.compile(
    r"\d{4}[-/]\d\d[-/]\d\d|\d\d?[./]\d\d?[./]\d{4}|\b[12]\d{9}\.\d+"
    r"|\d\d?:\d\d(?::\d\d(?:\.\d+)?)?(?: ?[AP]M)?"
    rf"|\b(?:{_DAY}|(?:\d\d? (?:{_MONTH})|(?:{_MONTH}) +\d\d?)(?:,? \d{{4}})?)\b"
)


async def with_recorded_times(text: str, *, function: object, place: object) -> str:
    """`function` has returned the text. Dates in its variables are not the clock's."""
    function = getattr(function, "__func__", function)
    if not inspect.isfunction(function):
        return text
    variables = [*variables_of(function).values(), *(function.__defaults__ or ())]
    helpers = (
        it for it in variables if inspect.isfunction(it) and not is_library(str(it.__module__))
    )
    has_clock = any(_CLOCKS.intersection(one.__code__.co_names) for one in (function, *helpers))
    if not (has_clock and (found := _TIME.findall(text))):
        return text

    async def times() -> list[str]:
        return found

    fixed = [_TIME.findall(str(one)) for one in variables if isinstance(one, str | datetime.date)]
    recorded = iter(await step("clock", key=(place, _TIME.split(text), fixed))(times))
    return _TIME.sub(lambda _: next(recorded), text)
