"""The monitoring of a node's drives while it runs: failures, speed, idleness and space."""
