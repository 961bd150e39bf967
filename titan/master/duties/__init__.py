"""The leader services that belong to no other package, such as schedules and triggers."""
