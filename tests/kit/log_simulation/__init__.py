"""Deterministic simulation of a replicated partition under seeded faults."""
