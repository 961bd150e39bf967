"""Commands that start or install masters and workers: `titan up`, `node`, `worker` and `install`."""
