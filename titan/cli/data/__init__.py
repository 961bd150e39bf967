"""Commands for stored data: artifacts, secrets, the key-value store, locks and volumes."""
