"""Storage budgets in the replicated state. Usage is measured outside apply: `titan/master/storage`."""
