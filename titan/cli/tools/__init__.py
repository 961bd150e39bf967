"""`titan mcp`, `schema`, `completion` and `help`."""
