"""Storage budgets on a master: measuring memory and disk usage, and refusing what exceeds them."""
