"""Exhaustive search (model checking) of the partition log over all schedules of a small scope."""
