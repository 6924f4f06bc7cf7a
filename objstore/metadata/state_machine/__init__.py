"""The catalog's state machine: each command produces one result. Pure."""
