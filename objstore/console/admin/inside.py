"""What the administration of a node looks at."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from objstore.drives.directories import DataDirectories
from objstore.jobs.metrics_history import History
from objstore.jobs.node_jobs import JobFigures
from objstore.model.names import DriveId
from objstore.observability.health import Readiness
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import Drives

if TYPE_CHECKING:
    from collections.abc import Iterator

    from objstore.console.admin.operation import Operation

__all__ = ["Inside", "Others", "RemoteDirectory"]


class RemoteDirectory(Protocol):
    """A drive of another node."""

    @property
    def slot(self) -> DriveId:
        """Its name in the rings."""
        ...

    @property
    def directory(self) -> str:
        """The address of the node, and the directory there."""
        ...

    @property
    def cause(self) -> str:
        """Why it is away."""
        ...


class Others(Protocol):
    """The other nodes: `objstore.console.admin.others.Others`."""

    def operations(self, rings: DataRings) -> Iterator[Operation]:
        """Yield what the admin API does with nodes."""
        ...


class Inside(Struct, frozen=True):
    """The parts of a node that only its administration looks at."""

    sites: DataDirectories
    drives: Drives
    """Those of this node and all others."""
    remote_directories: Callable[[], Sequence[RemoteDirectory]]
    """What other nodes say of theirs."""
    rings: DataRings
    readiness: Readiness
    count_jobs: Callable[[], Awaitable[JobFigures]]
    """Returns the figures of all nodes."""
    history: History
    others: Others | None = None
    """None where the node is alone."""
    address: str = ""
    """Its own, where it is one of several."""
    is_reduced: bool = False
    """New data survives one loss only, where nobody says otherwise."""
