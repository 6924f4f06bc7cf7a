"""Garbage collection and the sweep: the jobs that free the space of deleted and orphaned shards."""
