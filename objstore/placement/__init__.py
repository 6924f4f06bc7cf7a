"""Data placement: ring members, versioned rings, and the function that computes them. Pure."""

from objstore.placement.assign import assign
from objstore.placement.domains import (
    ONE_ZONE,
    count_domains,
    count_nodes,
    in_domains,
    is_own_domain,
)
from objstore.placement.members import Member, active_drives, sort_members
from objstore.placement.ring import (
    DATA_PARTITIONS,
    METADATA_PARTITIONS,
    Ring,
    key_hash64,
)
from objstore.placement.validate import Rule, Violation, validate, validate_change
from objstore.placement.weights import exact_weights, with_weights

__all__ = [
    "DATA_PARTITIONS",
    "METADATA_PARTITIONS",
    "ONE_ZONE",
    "Member",
    "Ring",
    "Rule",
    "Violation",
    "active_drives",
    "assign",
    "count_domains",
    "count_nodes",
    "exact_weights",
    "in_domains",
    "is_own_domain",
    "key_hash64",
    "sort_members",
    "validate",
    "validate_change",
    "with_weights",
]
