"""Commands that act on runs and services, such as `titan pause`, `rerun`, `approve` and `set`."""
