"""Commands that span features: epochs, due timers, the audit log, namespaces and storage budgets."""
