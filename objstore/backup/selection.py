"""The choice of the buckets, and of the keys within them, that a backup or a restore takes."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from objstore.metadata.sqlite.partition_rows import Slice
from objstore.metadata.sqlite.partition_tables import TABLES
from objstore.model.restore_window import CHARGES, TOTALS_KEY, object_key_of

__all__ = ["ALL_ROWS", "Selection"]


class Selection(NamedTuple):
    """Rows of the catalog. Those that belong to no bucket are always selected."""

    bucket_ids: Collection[bytes] | None = None
    """None selects all buckets."""
    prefix: bytes = b""

    def has_bucket(self, bucket_id: bytes) -> bool:
        return self.bucket_ids is None or bucket_id in self.bucket_ids

    def rows_in(self, piece: Slice) -> Slice | None:
        """Return the selected rows of a slice, or None if it has none."""
        if piece.bucket_id and not self.has_bucket(piece.bucket_id):
            return None
        columns = TABLES[piece.table].copied
        if not self.prefix or "key" not in columns:
            return piece
        at = columns.index("key")
        rows = [row for row in piece.rows if self._has_key(row[at])]
        return piece._replace(rows=rows) if rows else None

    def _has_key(self, key: bytes) -> bool:
        """The rows that count retired versions and quota charges stay, because selected versions can depend on any of them."""
        is_count = key == TOTALS_KEY or key.startswith(CHARGES)
        return is_count or object_key_of(key).startswith(self.prefix)


ALL_ROWS: Final = Selection()
