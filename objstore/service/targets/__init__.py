"""Outbound targets, to which the store sends events and replicas."""
