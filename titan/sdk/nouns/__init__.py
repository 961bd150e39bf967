"""`client.secrets`, `client.runs` and the other nouns: generated classes that load on first use."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from functools import cached_property as noun
else:

    class noun:  # noqa: N801
        """A property that a subclass may overwrite, as in `self.runs = []`.

        It caches nothing: a reference cycle would keep a dropped client's thread alive.
        """

        def __init__(self, make: Callable[[Any], Any]) -> None:
            self._make, self.__doc__ = make, make.__doc__

        def __get__(self, client: Any, owner: type | None = None) -> Any:
            return self if client is None else self._make(client)


__all__ = ["noun"]
