"""The routing table of catalog reads, shared by all catalogs that a server uses.

Every read is finally executed by the `SqlCatalog` method of the same name, on a partition's leader or, in a cluster, on a local
replica that is confirmed to be current. The table is the class `RoutedCatalog`. Each entry names such a method and the partitions
it needs, and keeps its signature so calls are type-checked.
"""

from __future__ import annotations

import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from itertools import chain
from typing import Any, Concatenate, Final, ParamSpec, TypeVar

from objstore.metadata.lookups import SqlCatalog, sum_usages
from objstore.metadata.page_merge import CURRENT_PAGES, UPLOAD_PAGES, VERSION_PAGES, PageKind
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.sqlite.shared_reader import LookupKind
from objstore.model.names import PartitionId

__all__ = ["READS", "Read", "Route", "RoutedCatalog"]

P = ParamSpec("P")
T = TypeVar("T")


class Route(Enum):
    """Specifies the metadata partitions to which a catalog read is sent."""

    KEY = auto()
    """The read goes to the partition that holds the object key."""
    BUCKET = auto()
    """The read goes to all partitions of the bucket."""
    FIRST = auto()
    """The read goes to the bucket's first partition only."""
    CURSORS = auto()
    """The read goes to the partitions named in its `after` argument, which maps each partition to a change log position."""
    WALK = auto()
    """The read scans one partition in batches. Each call returns a batch and the position of the next one."""
    LOCAL = auto()
    """The read runs on this node only. It covers its `partition` argument if it has one, or else all partitions led here."""


@dataclass(frozen=True, slots=True)
class Read:
    """Describes how one catalog read method is routed: which partitions it needs, and how their results are merged."""

    name: str
    route: Route
    merge: PageKind[Any] | Callable[[Sequence[Any]], Any]
    """How to merge the results that several nodes return for this read: a function, or a `PageKind` for a listing."""
    is_large: bool
    """Whether the response to this read can exceed the size limit of an RPC frame."""
    kind: LookupKind

    def partitions(self, arguments: Mapping[str, Any]) -> Sequence[PartitionId]:
        """Return the partitions that must have a leader before the read can run."""
        route = self.route
        if route is Route.KEY:
            bucket = arguments["bucket"]
            return (partition_of(bucket.bucket_id, bucket.spread, arguments["key"]),)
        if route is Route.CURSORS:
            return tuple(arguments["after"])
        if route is Route.WALK or route is Route.LOCAL:
            return (arguments["partition"],) if "partition" in arguments else ()
        partitions = partitions_of(arguments["bucket"].bucket_id, arguments["bucket"].spread)
        return partitions[:1] if route is Route.FIRST else partitions


READS: Final[dict[str, Read]] = {}
"""The reads of `RoutedCatalog` by name."""
_ROUTES_OF_JOBS: Final = (Route.CURSORS, Route.WALK, Route.LOCAL)


def _concatenate(lists: Sequence[Any]) -> list[Any]:
    return list(chain.from_iterable(lists))


def _routed(
    method: Callable[Concatenate[SqlCatalog, P], Awaitable[T]],
    route: Route,
    merge: PageKind[T] | Callable[[Sequence[T]], Any] = _concatenate,
    *,
    is_large: bool = False,
    kind: LookupKind | None = None,
) -> Callable[Concatenate[RoutedCatalog, P], Coroutine[Any, Any, T]]:
    """Wrap a `SqlCatalog` read method as a `RoutedCatalog` method, which passes its arguments by name to `_dispatch`."""
    if isinstance(merge, PageKind):
        kind = LookupKind.LISTING
    elif kind is None:
        kind = LookupKind.SCAN if route in _ROUTES_OF_JOBS else LookupKind.POINT
    read = READS[method.__name__] = Read(method.__name__, route, merge, is_large, kind)
    _, *parameters = inspect.signature(method).parameters.values()
    names = [each.name for each in parameters]
    defaults = {each.name: each.default for each in parameters if each.default is not each.empty}

    def call(self: RoutedCatalog, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:
        return self._dispatch(read, {**defaults, **dict(zip(names, args, strict=False)), **kwargs})

    return call


class RoutedCatalog(ABC):
    """Base class that implements the read methods of `Catalog`. A subclass decides how a read reaches the partition leaders."""

    find = _routed(SqlCatalog.find, Route.KEY)
    find_upload = _routed(SqlCatalog.find_upload, Route.KEY)
    find_parts = _routed(SqlCatalog.find_parts, Route.KEY, is_large=True)
    list_parts = _routed(SqlCatalog.list_parts, Route.KEY, is_large=True)
    list_current = _routed(SqlCatalog.list_current, Route.BUCKET, CURRENT_PAGES, is_large=True)
    list_changed = _routed(SqlCatalog.list_changed, Route.BUCKET, CURRENT_PAGES, is_large=True)
    snapshots = _routed(SqlCatalog.snapshots, Route.BUCKET, is_large=True)
    list_versions = _routed(SqlCatalog.list_versions, Route.BUCKET, VERSION_PAGES, is_large=True)
    list_uploads = _routed(SqlCatalog.list_uploads, Route.BUCKET, UPLOAD_PAGES, is_large=True)
    usage = _routed(SqlCatalog.usage, Route.BUCKET, sum_usages)
    partition_states = _routed(SqlCatalog.partition_states, Route.BUCKET)
    size_samples = _routed(SqlCatalog.size_samples, Route.BUCKET, kind=LookupKind.SCAN)
    versioning = _routed(SqlCatalog.versioning, Route.FIRST)
    changes = _routed(SqlCatalog.changes, Route.CURSORS, is_large=True)
    extents = _routed(SqlCatalog.extents, Route.WALK)
    readable = _routed(SqlCatalog.readable, Route.WALK)
    references = _routed(SqlCatalog.references, Route.WALK)
    local_changes = _routed(SqlCatalog.local_changes, Route.LOCAL)
    local_versions = _routed(SqlCatalog.local_versions, Route.LOCAL)
    local_version_names = _routed(SqlCatalog.local_version_names, Route.LOCAL)
    local_tombstones = _routed(SqlCatalog.local_tombstones, Route.LOCAL)
    local_tombstone_names = _routed(SqlCatalog.local_tombstone_names, Route.LOCAL)
    garbage = _routed(SqlCatalog.garbage, Route.LOCAL, kind=LookupKind.POLL)
    repairs = _routed(SqlCatalog.repairs, Route.LOCAL, kind=LookupKind.POLL)
    change_logs = _routed(SqlCatalog.change_logs, Route.LOCAL, kind=LookupKind.POLL)
    due = _routed(SqlCatalog.due, Route.LOCAL, kind=LookupKind.POLL)

    @abstractmethod
    def _dispatch(self, read: Read, arguments: Mapping[str, Any]) -> Coroutine[Any, Any, Any]:
        """Run a read on the leaders of its partitions, and retry it across leader changes."""
