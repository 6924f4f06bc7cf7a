"""Background jobs and the runner that schedules them."""
