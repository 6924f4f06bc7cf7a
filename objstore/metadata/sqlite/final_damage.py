"""Handling of *final damage* by readers: a corrupt record with no intact copy (`objstore.metadata.state_machine.removal`).

Scans continue past such a record, so that one lost object does not stop a listing or a job. They raise `CorruptRecord` for
any other damage, which makes the catalog try another replica.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

from objstore.model.errors import CorruptRecord
from objstore.model.versioned import RecordCodec, is_sealed

__all__ = ["decode_unless_lost"]

T = TypeVar("T")

_IS_REPLICATED: Final = "SELECT 1 FROM sqlite_schema WHERE name='replicas'"


def decode_unless_lost(
    execute: Callable[..., Any], codec: RecordCodec[T], record: bytes
) -> T | None:
    """Decode a catalog record. If it is damaged, raise `CorruptRecord`, or return None if no replica has an intact copy."""
    try:
        return codec.decode(record)
    except CorruptRecord:
        if not is_sealed(record) and execute(_IS_REPLICATED).fetchall():
            raise
        return None
