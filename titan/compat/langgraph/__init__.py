"""The LangGraph adapter of editions 1 and 2. It is reached through `titan.compat.agents.entry`."""
