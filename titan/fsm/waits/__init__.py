"""Tasks that wait: they lend their slots, or leave their processes. See `docs/agents/waiting.md`."""
