"""The key-value store, locks, and batches of effects that commit together."""
