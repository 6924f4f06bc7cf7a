"""What the first process of a node has, for the others."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, TypeAlias

from msgspec import Struct

from objstore.drives.directories import DataDirectories
from objstore.jobs.maintenance import Repairer

if TYPE_CHECKING:
    from objstore.rpc.shared_page import SharedPage
    from objstore.server.workers.messages import NodePlace

__all__ = ["Methods", "Owned"]

Methods: TypeAlias = Mapping[str, Callable[[bytes], Awaitable[bytes]]]
"""Requests of workers that concern no one worker, by method."""


class Owned(Struct, frozen=True):
    """The same wherever the stores are."""

    sites: DataDirectories
    repairer: Repairer
    share: Callable[[SharedPage], Methods]
    """Lets workers use control store and catalogue; returns what answers them."""
    view: Callable[[], Mapping[str, object]]
    """For the page of health."""
    place: NodePlace | None = None
    """Among other nodes."""
