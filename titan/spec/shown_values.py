"""Parameters and items as run views show them: bounded, with credentials masked. Also their filters.

Filters compare what is shown, so a search cannot confirm a guess at a masked value.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Final

from titan.limits import INPUTS_MAX, SHOWN_PARAMETERS_MAX, SHOWN_VALUE_CHARS_MAX
from titan.spec.labels import Wanted
from titan.spec.model import Scalar
from titan.spec.stores import MASK, redacted

# Only the end of a name counts: `api_token` is a credential, `tokenizer` and `token_file` are not.
CREDENTIAL_NAME: Final = re.compile(
    "(secret|password|passwd|passphrase|token|credentials?|authorization|connection[_-]?string"
    "|(access|account|api|private|secret|encryption)[_-]?key)$",
    re.ASCII | re.IGNORECASE,
)
_URL: Final = re.compile(r"://\S{1,2048}")  # bounds the cost of looking for a password


def as_text(value: Scalar) -> str:
    """A value as it is written after `--param NAME=`."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return "null" if value is None else str(value)


def masked(name: str, value: Scalar) -> Scalar:
    """The value, unless its name suggests a credential, without passwords in URLs."""
    if not value or not isinstance(value, str):
        return value
    if CREDENTIAL_NAME.search(name):
        return MASK
    return _URL.sub(lambda url: redacted(url[0]), value) if "@" in value else value


def shortened(text: str) -> str:
    """The text, or its beginning and an ellipsis."""
    return text if len(text) <= SHOWN_VALUE_CHARS_MAX else f"{text[:SHOWN_VALUE_CHARS_MAX]}…"


def shown(name: str, value: Scalar) -> Scalar:
    """The masked and shortened value."""
    safe = masked(name, value)
    return shortened(safe) if isinstance(safe, str) else safe


def shown_parameters(parameters: Mapping[str, Scalar]) -> tuple[dict[str, Scalar], bool]:
    """The parameters for a row of a list, and whether any was shortened or left out."""
    first = islice(parameters.items(), SHOWN_PARAMETERS_MAX)
    found = {name: shown(name, value) for name, value in first}
    is_long = (len(one) > SHOWN_VALUE_CHARS_MAX for one in found.values() if isinstance(one, str))
    return found, len(found) < len(parameters) or any(is_long)


def read_parameter_filters(filters: Iterable[str]) -> Wanted:
    """Parse `name=value` and `name`. Raises `ValueError`."""
    parts = [text.partition("=") for text in dict.fromkeys(filters)]
    if len(parts) > INPUTS_MAX:
        raise ValueError(f"at most {INPUTS_MAX} filters, not {len(parts)}")
    if not all(name for name, _, _ in parts):
        raise ValueError("use NAME=VALUE, or NAME for any value")
    return tuple((name, value if equals else None) for name, equals, value in parts)


def has_parameter(parameters: Mapping[str, Scalar], name: str, wanted: str | None) -> bool:
    """Whether the parameter is set, and to `wanted` in its full or shortened form if that is given."""
    if name not in parameters:
        return False
    if wanted is None:
        return True
    text = as_text(masked(name, parameters[name]))
    return wanted in (text, shortened(text))
