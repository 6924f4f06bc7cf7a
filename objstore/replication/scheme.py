"""Redundancy schemes: those of a ring, and the defaults by number of failure domains.

A ring with a goal names its code (`layouts`). Otherwise the scheme follows from the width of the ring. One drive stores a single
copy; two and three drives use replication. From four on, Reed-Solomon codes survive two losses, as three copies do, with less
overhead: 2x for 2+2, 1.7x for 3+2 and 1.5x for 4+2. Eleven or more use 8+3 (1.375x, three losses).

`REDUCED_REDUNDANCY` uses the fewest bytes that survive one loss: the same number of shards, only one of them parity.

Small bodies are always replicated. Each shard costs a file, a sync and a link, about as much as 512 KiB of data, and replication
has fewer files to write and only one to read. A ring with a goal is meant to save space, so it replicates only up to 128 KiB, and
gives bodies up to 512 KiB a code with one shard per node.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from objstore.model.errors import check
from objstore.model.limits import KIB
from objstore.model.objects import Scheme
from objstore.model.plural import counted
from objstore.placement import Ring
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
    """This scheme always uses full copies."""
    medium: Scheme
    large: Scheme
    reduced: Scheme
    """`REDUCED_REDUNDANCY` for large objects."""
    has_goal: bool = False
    """Whether the codes were chosen for a goal. Uploads then fall back to `small`, and handoff shards return to their drives."""

    @classmethod
    def of(cls, large: Scheme) -> Schemes:
        """Return the schemes of a ring without a goal."""
        copies = scheme_of_small(large)
        return cls(copies, copies, large, scheme_of_reduced(large))

    def for_size(
        self, size: int, *, is_reduced: bool = False, large_above: int = SMALL_BYTES_MAX
    ) -> Scheme:
        if size > large_above:
            return self.reduced if is_reduced else self.large
        usual = self.medium if size > COPIED_BYTES_MAX else self.small
        if not is_reduced:
            return usual
        return scheme_of_reduced(usual) if usual.k > 1 else Scheme(1, min(usual.m, 1))

    def of_class(self, *, is_reduced: bool) -> Scheme:
        return self.reduced if is_reduced else self.large


def schemes_of(ring: Ring) -> Schemes:
    if not ring.parity:
        return Schemes.of(scheme_for(ring.width))
    medium, large = scheme_for(ring.width), Scheme(ring.widest.width - ring.parity, ring.parity)
    # Only the scheme shows an extent's storage class, so the reduced one differs from the standard one unless that uses less
    # space.
    reduced = min(scheme_of_reduced(medium), large, key=lambda one: one.width / one.k)
    return Schemes(scheme_of_small(medium), medium, large, reduced, has_goal=True)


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
