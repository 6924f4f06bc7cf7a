"""Builds the messages that `/_/health/ready` returns while data directories are offline. Does no I/O.

If nothing can be stored or nothing can be read, the node is not ready and load balancers route elsewhere. If only some requests
fail, the node stays ready and tells the operator which requests fail. Directories are counted but not named, because the
endpoint is public; the log has their names.

The health report gets these messages as text, also from nodes of other releases. `reports_offline_drives` and
`reports_failing_requests` recognize the phrases that the messages are built from.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from objstore.model.objects import Scheme
from objstore.model.plural import counted
from objstore.replication.scheme import (
    SMALL_BYTES_MAX,
    scheme_of_class,
    scheme_of_small,
    write_quorum,
)

__all__ = [
    "Availability",
    "degraded_state",
    "offline_in_cluster",
    "reports_failing_requests",
    "reports_offline_drives",
    "unavailable_reason",
]

_OFFLINE: Final = "{count} of {drives} offline"
_UNREADABLE: Final = "cannot be read"
_UNWRITABLE: Final = "cannot be written"


class Availability(NamedTuple):
    """Counts for the readiness check: data directories (all, offline) and catalog partitions (all, readable, writable)."""

    directories: int
    offline: int
    partitions: int = 1
    """Number of catalog partitions. Object keys are spread evenly over them."""
    readable: int = 1
    writable: int = 1
    tolerance: int = 1
    """How many simultaneous node failures (drive failures, on a standalone server) the data ring is built to survive.

    This number sets the write quorum. It can be lower than the configured tolerance.
    """
    healed: int = 0
    """The offline directories whose data was rebuilt on the others."""
    falls_back: bool = False
    """Whether large objects are stored as copies if their scheme lacks drives."""
    catalog_drives: int = 0
    """They are not among `directories`, because they hold no shards."""
    catalog_offline: int = 0
    full: int = 0
    """The drives of either role that are out of space or inodes."""
    write_error: str = ""
    """Why shards cannot be written to the directory of an unreplicated catalog, which stays online."""

    def cause(self) -> str:
        if not (self.offline or self.catalog_offline):
            full = f", and {counted(self.full, 'drive')} ran out of space" if self.full else ""
            return f"no drive is offline, but some catalog partitions have no leader{full}"
        text = _OFFLINE.format(count=self.offline, drives=f"{self.directories} directories")
        if not self.catalog_offline:
            return text
        drives = counted(self.catalog_drives, "catalog drive")
        catalog = _OFFLINE.format(count=self.catalog_offline, drives=drives)
        return f"{text}, and {catalog}" if self.offline else catalog


def offline_in_cluster(offline: int, total: int) -> str:
    return f"{Availability(total, offline).cause()} in the cluster" if offline else ""


def reports_offline_drives(message: str) -> bool:
    return re.search(_OFFLINE.format(count=r"\d+", drives=r"\d+ [a-z ]+"), message) is not None


def reports_failing_requests(message: str) -> bool:
    return _UNREADABLE in message or _UNWRITABLE in message


def unavailable_reason(state: Availability) -> str:
    """Return why the node is not ready, or "" if it is ready. A node is not ready if all reads or all writes fail."""
    if not state.readable:
        return "no catalog partition is available"
    if not state.writable:
        return f"writes are unavailable: {state.cause()}"
    return ""


def degraded_state(
    state: Availability, scheme: Scheme, *, inline_limit_bytes: int, is_reduced: bool = False
) -> str:
    """Describe the offline directories and the requests that fail as a result, or return "" if everything is online.

    `scheme` is the replication or erasure coding scheme of the standard storage class. Set `is_reduced` if data is normally
    written with reduced redundancy, which survives the loss of one drive. This changes only the report on reads, because all
    writes use `scheme` while a drive is offline.
    """
    if state.write_error and state.readable:
        others = f"{state.cause()}; " if state.offline else ""
        return (
            f"{others}the drive with the catalog has a fault ({state.write_error}); "
            f"objects larger than {inline_limit_bytes} bytes {_UNWRITABLE}. Check the drive and `dmesg`"
        )
    is_whole = not (state.offline or state.catalog_offline)
    if is_whole and state.readable == state.writable == state.partitions:
        return ""
    return "; ".join(
        [
            state.cause(),
            *_failing(state, scheme, inline_limit_bytes, is_reduced=is_reduced),
        ]
    )


def _failing(
    state: Availability, scheme: Scheme, inline_limit_bytes: int, *, is_reduced: bool
) -> Iterator[str]:
    lost, stuck = state.partitions - state.readable, state.partitions - state.writable
    if lost:
        yield f"{_percent(lost, state)}% of all keys {_UNREADABLE}"
    if stuck:
        yield f"{_percent(stuck, state)}% of all keys {_UNWRITABLE}"
    online = state.directories - state.offline
    if online < write_quorum(scheme_of_small(scheme), state.tolerance):
        yield f"objects larger than {inline_limit_bytes} bytes {_UNWRITABLE}"
    elif online < write_quorum(scheme, state.tolerance) and not state.falls_back:
        yield f"objects larger than {max(SMALL_BYTES_MAX, inline_limit_bytes)} bytes {_UNWRITABLE}"
    if state.offline - state.healed > scheme_of_class(scheme, is_reduced=is_reduced).m:
        yield f"some objects larger than {inline_limit_bytes} bytes {_UNREADABLE}"


def _percent(partitions: int, state: Availability) -> int:
    return max(1, 100 * partitions // state.partitions)
