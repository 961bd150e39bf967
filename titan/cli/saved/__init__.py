"""Saved pipelines and what starts them: `titan pipelines`, `schedules` and `triggers`."""
