"""Consistency checks and the background scrub, which find damage and repair it where there is redundancy."""
