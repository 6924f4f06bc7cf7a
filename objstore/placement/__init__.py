"""Data placement: ring members, versioned rings, the function that computes them, and rebalance plans. Pure."""

from objstore.placement.assign import assign
from objstore.placement.domains import ONE_ZONE, count_domains, in_domains
from objstore.placement.members import Member, sort_members
from objstore.placement.plan import RebalancePlan, Step, plan
from objstore.placement.ring import (
    DATA_PARTITIONS,
    METADATA_PARTITIONS,
    Ring,
    key_hash64,
)
from objstore.placement.validate import Rule, Violation, validate, validate_change
from objstore.placement.weights import with_weights

__all__ = [
    "DATA_PARTITIONS",
    "METADATA_PARTITIONS",
    "ONE_ZONE",
    "Member",
    "RebalancePlan",
    "Ring",
    "Rule",
    "Step",
    "Violation",
    "assign",
    "count_domains",
    "in_domains",
    "key_hash64",
    "plan",
    "sort_members",
    "validate",
    "validate_change",
    "with_weights",
]
