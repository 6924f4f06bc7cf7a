"""Operator-facing descriptions of the durability that a redundancy scheme provides."""

from __future__ import annotations

from objstore.model.objects import Scheme
from objstore.replication.scheme import scheme_of_class

__all__ = ["describe"]


def describe(usual: Scheme, domain: str = "directories", *, is_reduced: bool = False) -> str:
    """Describe the scheme of new data and the losses that it survives. `domain` names the failure domains."""
    scheme = scheme_of_class(usual, is_reduced=is_reduced)
    if scheme.k > 1:
        return (
            f"{scheme.k}+{scheme.m} erasure coding, acknowledged on {scheme.durable_shards_min} "
            f"{domain}, survives the loss of any {scheme.m}"
        )
    if scheme.m:
        return f"{scheme.width} copies, acknowledged on {scheme.durable_shards_min} {domain}"
    return "one copy, synced before every acknowledgement"
