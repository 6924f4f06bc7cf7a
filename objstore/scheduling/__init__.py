"""Shares the time and the memory of a process among the requests of its clients."""
