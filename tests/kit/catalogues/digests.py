"""A digest of a whole partition, to compare catalog files."""

import apsw

from objstore.metadata.sqlite.partition_rows import SliceDigest, read_slices


def digest_of(connection: apsw.Connection, partition: int) -> bytes:
    """Return a digest of all rows of a partition. Replicas with the same state have the same digest."""
    digest = SliceDigest()
    connection.execute("BEGIN")
    try:
        for piece in read_slices(connection, partition):
            digest.add(piece)
    finally:
        connection.execute("COMMIT")
    return digest.value()
