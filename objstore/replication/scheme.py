"""Default redundancy schemes by number of failure domains.

One drive stores a single copy; two and three drives use replication. From four on, Reed-Solomon codes survive two losses, as
three copies do, with less overhead: 2x for 2+2, 1.7x for 3+2 and 1.5x for 4+2. Eleven or more use 8+3 (1.375x, three losses).

`REDUCED_REDUNDANCY` uses the fewest bytes that survive one loss: the same number of shards, only one of them parity.

Small bodies are always replicated. Each shard costs a file, a sync and a link, about as much as 512 KiB of data, and replication
has fewer files to write and only one to read.
"""

from __future__ import annotations

from typing import Final

from objstore.model.errors import check
from objstore.model.limits import KIB
from objstore.model.objects import Scheme

__all__ = [
    "SMALL_BYTES_MAX",
    "describe",
    "scheme_for",
    "scheme_for_nodes",
    "scheme_of_class",
    "scheme_of_reduced",
    "scheme_of_small",
    "write_quorum",
]

SMALL_BYTES_MAX: Final = 512 * KIB
"""Bodies up to this size are replicated instead of erasure coded."""

_COPIES_NODES_MAX: Final = 5

_SCHEMES: Final = (
    (11, Scheme(8, 3)),
    (6, Scheme(4, 2)),
    (5, Scheme(3, 2)),
    (4, Scheme(2, 2)),
    (3, Scheme(1, 2)),
    (2, Scheme(1, 1)),
    (1, Scheme(1, 0)),
)
"""Domains needed, scheme; widest first."""


def scheme_for(domains_count: int, tolerance: int = 1) -> Scheme:
    """Return the default scheme for that many failure domains (drives, nodes or zones)."""
    check(domains_count > 0, "a store needs a drive")
    domains_count = _without_handoffs(domains_count, tolerance)
    return next(scheme for domains_min, scheme in _SCHEMES if domains_count >= domains_min)


def scheme_for_nodes(nodes_count: int, tolerance: int = 1) -> Scheme:
    """Return the default scheme for that many nodes. Erasure coding starts at six.

    With fewer, each added or removed node would change the scheme, and all data would have to be rewritten.
    """
    nodes_count = _without_handoffs(nodes_count, tolerance)
    return scheme_for(nodes_count if nodes_count > _COPIES_NODES_MAX else min(nodes_count, 3))


def _without_handoffs(domains_count: int, tolerance: int) -> int:
    """With tolerance 2 a write may need all its shards, so two domains must be free to take those of two failed ones."""
    return (
        domains_count if tolerance == 1 else max(domains_count - tolerance, min(domains_count, 3))
    )


def write_quorum(scheme: Scheme, tolerance: int) -> int:
    """Return how many shards must be durable before a write is acknowledged."""
    return max(scheme.durable_shards_min, scheme.k + min(tolerance, scheme.m))


def scheme_of_reduced(scheme: Scheme) -> Scheme:
    """Return the scheme of the same width that survives one loss. A single copy stays a single copy."""
    return Scheme(scheme.width - 1, 1) if scheme.m else scheme


def scheme_of_class(usual: Scheme, *, is_reduced: bool) -> Scheme:
    """Return the scheme of a storage class, given the standard scheme."""
    return scheme_of_reduced(usual) if is_reduced else usual


def scheme_of_small(scheme: Scheme) -> Scheme:
    """Return the copies that survive as many losses as a scheme."""
    return Scheme(1, scheme.m)


def describe(
    usual: Scheme, domain: str = "directories", *, is_reduced: bool = False, tolerance: int = 1
) -> str:
    """Describe the scheme of new data and the losses that it survives. `domain` names the failure domains."""
    scheme = scheme_of_class(usual, is_reduced=is_reduced)
    quorum = write_quorum(scheme, tolerance)
    if scheme.k > 1:
        return (
            f"{scheme.k}+{scheme.m} erasure coding, acknowledged on {quorum} "
            f"{domain}, survives the loss of any {scheme.m}"
        )
    if scheme.m:
        return f"{scheme.width} copies, acknowledged on {quorum} {domain}"
    return "one copy, synced before every acknowledgement"
