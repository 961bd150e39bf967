"""The files of steps: those that a step declares, and the folders that differ between attempts."""
