"""Running jobs of release 0.4.0 import this path when they start a backfill."""


async def warn_if_undated(_pipeline: object, **_options: object) -> None:
    """Do nothing, because only a guess could tell whether a pipeline reads its date."""
