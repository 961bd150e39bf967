"""The worker's own copy of its release, which an upgrade of the installation does not change."""
