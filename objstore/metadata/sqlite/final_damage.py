"""How readers handle *final damage*, which is a corrupt catalog record of which no replica has an intact copy.

Scans continue past such a record, so that one lost object does not stop a listing or a job. They raise `CorruptRecord` for
any other damage, which makes the catalog try another replica. See also `objstore.metadata.state_machine.removal`.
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
    """Decode a catalog record. Return None if it is damaged beyond repair, meaning that no replica can have an intact copy.

    Any other damage raises `CorruptRecord`, so that the read is retried on another replica.
    """
    try:
        return codec.decode(record)
    except CorruptRecord:
        if not is_sealed(record) and execute(_IS_REPLICATED).fetchall():
            raise
        return None
