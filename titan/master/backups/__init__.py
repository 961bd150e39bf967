"""Makes scheduled backups, and restores a cluster from a backup."""
