"""The two logs of a table. Java does not load a table whose times go back by more than a minute."""

from __future__ import annotations

from collections.abc import Container
from itertools import pairwise
from typing import Final

from objstore.iceberg.documents import Json
from objstore.iceberg.errors import BadRequest

__all__ = ["after_last_gap", "put_in_order", "require_correct_clock"]

SKEW_MS_MAX: Final = 60_000


def after_last_gap(log: list[Json], key: str, present: Container[int]) -> list[Json]:
    """Drop the entries up to the last one that has expired. Time travel into the gap would otherwise find an older entry."""
    gap = max((n for n, entry in enumerate(log, 1) if entry[key] not in present), default=0)
    return log[gap:]


def require_correct_clock(log: list[Json], added: Container[int], now_ms: int) -> None:
    """Reject a new current snapshot from the future, or from before its predecessor."""
    for before, entry in pairwise([{"timestamp-ms": -(2**63)}, *log]):
        time_ms, earliest_ms = entry["timestamp-ms"], min(before["timestamp-ms"], now_ms)
        if entry["snapshot-id"] in added and not (
            earliest_ms - SKEW_MS_MAX <= time_ms <= now_ms + SKEW_MS_MAX
        ):
            problem = f"{(earliest_ms - time_ms) // 1000:,} s older than the table's last snapshot"
            if time_ms > now_ms:
                problem = f"{(time_ms - now_ms) // 1000:,} s ahead of the server's clock"
            raise BadRequest(
                f"The timestamp of snapshot {entry['snapshot-id']} is {problem}, and at most "
                f"{SKEW_MS_MAX // 1000} s are allowed. Correct the client's clock and write again."
            )


def put_in_order(table: Json) -> bool:
    """Raise the times that would keep Java from loading a table. Return whether there were any."""
    is_changed = False
    for name in ("snapshot-log", "metadata-log"):
        last = {"timestamp-ms": table["last-updated-ms"]}
        for before, entry in pairwise([*table.get(name, ()), last]):
            if entry["timestamp-ms"] < before["timestamp-ms"] - SKEW_MS_MAX:
                entry["timestamp-ms"], is_changed = before["timestamp-ms"], True
        table["last-updated-ms"] = last["timestamp-ms"]
    return is_changed
