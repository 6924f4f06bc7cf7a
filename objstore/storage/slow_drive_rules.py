"""The rules that call a drive slow or hung. They compare it with the other drives of its role in the whole store. Pure.

No duration decides alone: if all drives are slow or busy, avoiding some would only add to the load of the rest.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import median_high
from typing import Final, NamedTuple

import msgspec

from objstore.model.drive_roles import DATA_ROLE, role_of
from objstore.model.names import DriveId
from objstore.runtime.timeouts import Timeouts

__all__ = [
    "REPORT_DELAY_S",
    "Costs",
    "DriveReport",
    "Retest",
    "comparable",
    "is_hanging",
    "judge_speed",
]

REPORT_DELAY_S: Final = 4.0
"""The time in which the other nodes report a stall that they share."""
_SLOW: Final = 0.1, 10
"""A slow drive takes more than these seconds per MiB, which no healthy hard disk does, and this multiple of the median."""
_RECOVERED: Final = 0.07, 3
_SLOW_ROUNDS: Final = 5
_RECOVERED_ROUNDS: Final = 3
_PAUSE_FACTOR: Final = 3


class Costs(NamedTuple):
    """Seconds per MiB, or 0 if nothing was measured."""

    read: float = 0.0
    write: float = 0.0
    probe: float = 0.0
    link: float = 0.0
    """Of the best network link of the drive's node."""


class Retest(NamedTuple):
    """Seconds per MiB of one read and one write that resemble those of requests, or 0 if nothing was measured.

    The general probe averages both over more bytes, so it can pass a drive that requests would find slow again at once.
    """

    read: float = 0.0
    write: float = 0.0


class DriveReport(msgspec.Struct, frozen=True, array_like=True):
    """The measurements of a drive and the verdict on its speed, as its node publishes them."""

    slow: str = ""
    """The field of `Costs` by which the drive is slow, or empty."""
    rounds: int = 0
    """The consecutive measurements that contradict `slow`."""
    costs: Costs = Costs()
    stalled_s: float = 0.0
    pause_s: float = 0.0
    retest: Retest = Retest()
    """Measured with the last probe, if any drive of the store was slow."""


def comparable(
    drive: DriveId, local: Mapping[DriveId, DriveReport], remote: Mapping[DriveId, DriveReport]
) -> tuple[list[DriveReport], list[DriveReport]]:
    """Select, from the other drives in service, the local and the remote ones against which a drive is judged.

    A hard disk always looks slow beside an SSD. The only catalog drive is judged against the data drives, or it could never hang.
    """
    roles = {role_of(name) for name in (*local, *remote)}
    role = role_of(drive) if role_of(drive) in roles else DATA_ROLE
    return (
        [report for name, report in local.items() if role_of(name) == role],
        [report for name, report in remote.items() if role_of(name) == role],
    )


def is_hanging(
    own: DriveReport, local: Sequence[DriveReport], remote: Sequence[DriveReport], limits: Timeouts
) -> bool:
    """Return whether calls to a drive should fail at once. `local` and `remote` are the other drives in service."""
    others = [*local, *remote]
    if not others:
        return False
    usual_s = median_high(max(one.stalled_s, one.pause_s) for one in others)
    if own.stalled_s <= limits.stall_s + _PAUSE_FACTOR * usual_s:
        return False
    if own.stalled_s > limits.hung_s:
        return True

    def are_few(group: Sequence[DriveReport]) -> bool:
        stalled = sum(one.stalled_s > limits.stall_s for one in group)
        return stalled < max(1, (len(group) + 1) // 3)

    # A slow drive gets only the calls that need it. So do many stalled ones, which may share a cause that passes.
    is_known = are_few(local) or own.stalled_s > limits.stall_s + REPORT_DELAY_S
    return is_known and are_few(others) and not own.slow


def judge_speed(
    own: DriveReport,
    new: Costs,
    local: Sequence[DriveReport],
    remote: Sequence[DriveReport],
    lag_s: float,
) -> DriveReport:
    """Return the verdict after a round that has measured `new`. `lag_s` is the allowance for scheduling lag."""
    floor, factor = _RECOVERED if own.slow else _SLOW

    def exceeds(kind: int) -> bool:
        others = [cost for one in (*local, *remote) if (cost := one.costs[kind])]
        if 2 * len(others) < max(1, len(local) + len(remote)):
            return False
        # A fast drive in the same process shows that lag is not the cause.
        excuse = min([lag_s, *(factor * cost for one in local if (cost := one.costs[kind]))])
        return new[kind] > max(floor, factor * median_high(others)) + (0 if own.slow else excuse)

    found = next((name for kind, name in enumerate(Costs._fields) if exceeds(kind)), "")
    if not found and _fails_retest(own, [*local, *remote]):
        found = own.slow
    is_link = own.slow == "link" or (not own.slow and own.costs.link > max(floor, own.costs.probe))
    if not (found or (new.link if is_link else new.probe)):
        return own  # Only a probe clears a drive, because requests avoid it.
    if bool(found) == bool(own.slow):
        return msgspec.structs.replace(own, rounds=0)
    if own.rounds + 1 < (_SLOW_ROUNDS if found else _RECOVERED_ROUNDS):
        return msgspec.structs.replace(own, rounds=own.rounds + 1)
    return msgspec.structs.replace(own, slow=found, rounds=0)


def _fails_retest(own: DriveReport, others: Sequence[DriveReport]) -> bool:
    """Return whether a slow drive is still slow at the kind of operation that caused its verdict."""
    if own.slow in {"", "link"}:
        return False

    def cost_of(report: DriveReport) -> float:
        # The probe of an idle store only reads, so a verdict by probe also needs a fast read.
        return report.retest.write if own.slow == "write" else report.retest.read

    # A node that runs an older release, or has yet to learn of the verdict, has only its general probe.
    costs = [cost for one in others if (cost := cost_of(one) or one.costs.probe)]
    floor, factor = _RECOVERED
    return bool(costs) and cost_of(own) > max(floor, factor * median_high(costs))
