"""Commands that administer a cluster: masters, backups, workers, pools, quotas and storage."""
