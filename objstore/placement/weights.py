"""Drive weights: derives them from capacities, and keeps the current ones while they are close enough.

A new ring moves data, so weights change only if that corrects the share of some drive by more than `SHARE_TOLERANCE`. Shares are
compared after the failure-domain caps are applied. Where the caps decide everything, as with three copies on three drives, no
capacity causes a new ring.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from objstore.model.names import DriveId
from objstore.placement.members import WEIGHT_MAX, Member
from objstore.placement.shares import find_domains, find_shares

__all__ = ["SHARE_TOLERANCE", "exact_weights", "with_weights"]

SHARE_TOLERANCE: Final = 0.10
_ROUNDING_MAX: Final = 0.02
"""The largest relative rounding error of a weight. It is far below the tolerance, so rounding never causes another ring."""


def with_weights(
    members: tuple[Member, ...], capacities: Mapping[DriveId, int], *, width: int
) -> tuple[Member, ...]:
    """Return the members with weights in proportion to `capacities`, in bytes. At least `width` members must be active.

    No weight changes while the capacity of an active drive is unknown, so a rolling upgrade reweights once, at its end.
    """
    weighted = exact_weights(members, capacities)
    if weighted == members:
        return members
    domains = find_domains(members, width=width)
    current, wanted = (
        find_shares(each, domains, partitions_count=1, width=width).exact
        for each in (members, weighted)
    )
    is_close = all(
        abs(share - target) <= SHARE_TOLERANCE * target
        for share, target in zip(current, wanted, strict=True)
    )
    return members if is_close else weighted


def exact_weights(
    members: tuple[Member, ...], capacities: Mapping[DriveId, int]
) -> tuple[Member, ...]:
    """Like `with_weights`, but without the tolerance for small changes."""
    sizes = {m.drive: capacities.get(m.drive, 0) for m in members if not m.is_draining}
    if not all(sizes.values()):
        return members
    weights = dict(zip(sizes, _small_ratios(list(sizes.values())), strict=True))
    return tuple(replace(m, weight=weights.get(m.drive, m.weight)) for m in members)


def _small_ratios(sizes: Sequence[int]) -> list[int]:
    """Return the smallest integers in the proportion of `sizes`, because older releases give a new drive the weight 1."""
    smallest = min(sizes)
    scale = 1
    while True:
        exact = [scale * size / smallest for size in sizes]
        if all(abs(round(value) - value) <= _ROUNDING_MAX * value for value in exact):
            return [min(round(value), WEIGHT_MAX) for value in exact]
        scale += 1
