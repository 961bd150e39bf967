"""A term of leadership: elections, the planning loop, worker sessions and pools."""
