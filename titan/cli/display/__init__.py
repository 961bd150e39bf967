"""Views that several commands share: live progress, job tables, steps and the full screen."""
