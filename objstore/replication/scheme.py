"""Redundancy schemes: those of a ring, and the defaults by number of failure domains.

A ring with a goal names its code (`erasure_code_choice`). Otherwise the scheme follows from the width of the ring. One drive
stores a single copy; two and three drives use replication. From four on, Reed-Solomon codes survive two losses, as three copies
do, with less overhead: 2x for 2+2, 1.7x for 3+2 and 1.5x for 4+2. Eleven or more use 8+3 (1.375x, three losses).

`REDUCED_REDUNDANCY` uses the fewest bytes that survive one loss: the same number of shards, only one of them parity.

Small bodies are always replicated. Each shard costs a file, a sync and a link, about as much as 512 KiB of data, and replication
has fewer files to write and only one to read. A ring with a goal is meant to save space, so it replicates only up to 128 KiB, and
gives bodies up to 512 KiB a code with one shard per node. With drive tolerance 2, both get the parity of the large code
instead, if that is more.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from objstore.model.errors import check
from objstore.model.limits import KIB
from objstore.model.objects import Scheme
from objstore.model.plural import counted
from objstore.placement import Ring, count_nodes
from objstore.placement.shares import find_domains

__all__ = [
    "COPIED_BYTES_MAX",
    "SMALL_BYTES_MAX",
    "Schemes",
    "describe",
    "describe_ring",
    "scheme_for",
    "scheme_for_nodes",
    "scheme_of_class",
    "scheme_of_reduced",
    "scheme_of_small",
    "schemes_of",
    "write_quorum",
]

SMALL_BYTES_MAX: Final = 512 * KIB
"""Bodies up to this size get the small or the medium scheme."""
COPIED_BYTES_MAX: Final = 128 * KIB

_COPIES_NODES_MAX: Final = 5
_SMALL_K: Final = 2
_MEDIUM_K: Final = 4
"""The data shards of small and medium bodies that have the parity of a wide code.

2+4 and 4+4 take as many bytes as three copies and 2+2.
"""

_SCHEMES: Final = (
    (11, Scheme(8, 3)),
    (6, Scheme(4, 2)),
    (5, Scheme(3, 2)),
    (4, Scheme(2, 2)),
    (3, Scheme(1, 2)),
    (2, Scheme(1, 1)),
    (1, Scheme(1, 0)),
)
"""The default scheme for each minimum number of failure domains, widest first."""


class Schemes(NamedTuple):
    """The redundancy schemes of one ring, by object size and storage class."""

    small: Scheme
    medium: Scheme
    large: Scheme
    reduced: Scheme
    """`REDUCED_REDUNDANCY` for large objects."""
    reduced_medium: Scheme
    copies: Scheme
    """The scheme that needs the fewest drives."""
    has_goal: bool = False
    """Whether the codes were chosen for a goal. Handoff shards then return to their drives."""
    falls_back: bool = False
    """Whether an upload that cannot be stored with its scheme gets `copies`."""

    @classmethod
    def of(cls, large: Scheme) -> Schemes:
        """Return the schemes of a ring without a goal."""
        copies = scheme_of_small(large)
        return cls(copies, copies, large, scheme_of_reduced(large), _two_copies(copies), copies)

    def for_size(
        self, size: int, *, is_reduced: bool = False, large_above: int = SMALL_BYTES_MAX
    ) -> Scheme:
        if size > large_above:
            return self.reduced if is_reduced else self.large
        if size > COPIED_BYTES_MAX:
            return self.reduced_medium if is_reduced else self.medium
        return _two_copies(self.copies) if is_reduced else self.small

    def of_class(self, *, is_reduced: bool) -> Scheme:
        return self.reduced if is_reduced else self.large


def _two_copies(copies: Scheme) -> Scheme:
    return Scheme(1, min(copies.m, 1))


def schemes_of(ring: Ring) -> Schemes:
    narrow = scheme_for(ring.width)
    if not ring.parity:
        return Schemes.of(narrow)._replace(falls_back=ring.drive_tolerance > 1)
    large, copies = Scheme(ring.widest.width - ring.parity, ring.parity), scheme_of_small(narrow)
    small, medium = copies, narrow
    if ring.drive_tolerance > 1 and large.m > narrow.m:
        # These take the first slots of a row of the large code, so they survive whatever that code survives.
        small, medium = (Scheme(min(k, large.k), large.m) for k in (_SMALL_K, _MEDIUM_K))
    # Only the scheme shows an extent's storage class, so the reduced one differs from the standard one unless that uses less
    # space.
    reduced = min(scheme_of_reduced(narrow), large, key=lambda one: one.width / one.k)
    reduced_medium = scheme_of_reduced(narrow) if narrow.k > 1 else _two_copies(copies)
    return Schemes(
        small, medium, large, reduced, reduced_medium, copies, has_goal=True, falls_back=True
    )


def scheme_for(domains_count: int, tolerance: int = 1) -> Scheme:
    """Return the default scheme for this number of failure domains (drives, nodes or zones)."""
    check(domains_count > 0, "a store needs a drive")
    domains_count = _without_handoffs(domains_count, tolerance)
    return next(scheme for domains_min, scheme in _SCHEMES if domains_count >= domains_min)


def scheme_for_nodes(nodes_count: int, tolerance: int = 1) -> Scheme:
    """Return the default scheme for this number of nodes. Erasure coding starts at six.

    With fewer, each added or removed node would change the scheme, and all data would have to be rewritten.
    """
    nodes_count = _without_handoffs(nodes_count, tolerance)
    return scheme_for(nodes_count if nodes_count > _COPIES_NODES_MAX else min(nodes_count, 3))


def _without_handoffs(domains_count: int, tolerance: int) -> int:
    """With tolerance 2, reserve two domains for handoff, because a write may then need all its shards despite two failures."""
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
    return scheme_of_reduced(usual) if is_reduced else usual


def scheme_of_small(scheme: Scheme) -> Scheme:
    """Return the scheme of full copies that survives as many losses as `scheme`."""
    return Scheme(1, scheme.m)


def _most_on_node(ring: Ring, scheme: Scheme) -> int:
    return (
        1 if scheme.width <= ring.width else find_domains(ring.members, width=scheme.width).node_cap
    )


def describe_ring(ring: Ring, domain: str, *, is_reduced: bool = False) -> str:
    """Like `describe`, but also for a ring that puts several shards on a node."""
    scheme = schemes_of(ring).of_class(is_reduced=is_reduced)
    if domain == "nodes" and count_nodes(ring.members) == 1:
        domain = "drives"
    on_node = _most_on_node(ring, scheme)
    if on_node == 1:
        return describe(scheme, domain, tolerance=ring.tolerance)
    nodes, drives = divmod(scheme.m, on_node)
    survived = "any one node"
    if nodes > 1:
        survived = f"any {nodes} nodes"
    elif drives:
        survived += f" and then {counted(drives, 'further drive')}"
    return (
        f"{scheme.k}+{scheme.m} erasure coding with up to {on_node} shards on a node, survives the loss of {survived}"
        + (", but not of two nodes" if nodes == 1 else "")
    )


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
