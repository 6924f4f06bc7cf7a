"""Repair, rebuild and rebalance: the jobs that restore redundancy and move shards to their drives."""
