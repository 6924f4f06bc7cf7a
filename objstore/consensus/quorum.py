"""Majority quorum arithmetic."""

from __future__ import annotations

from collections.abc import Callable, Collection

from objstore.consensus.membership import ReplicaId
from objstore.model.errors import InvariantError

__all__ = ["has_majority", "majority_index", "majority_size"]


def majority_size(voters: int) -> int:
    return voters // 2 + 1


def has_majority(voters: Collection[ReplicaId], agreed: Collection[ReplicaId]) -> bool:
    """Return whether `agreed` contains a majority of the voters. False if there are no voters."""
    count = 0
    for voter in voters:
        if voter in agreed:
            count += 1
    return bool(voters) and count >= majority_size(len(voters))


def majority_index(voters: Collection[ReplicaId], match_of: Callable[[ReplicaId], int]) -> int:
    """Return the highest log index that a majority of the voters has stored. `match_of` gives each voter's last index."""
    if not voters:
        raise InvariantError("a majority needs voters")
    reached = sorted(map(match_of, voters))
    return reached[(len(reached) - 1) // 2]
