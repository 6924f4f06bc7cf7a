"""Data redundancy across drives: copies, erasure coding and repair. `objstore.bucket_replication` replicates to other stores."""

from objstore.replication.block_writer import WriteTimes
from objstore.replication.body_reader import BodyReader
from objstore.replication.locations import DamageReport, Drives, ShardLocations
from objstore.replication.scheme import scheme_for
from objstore.replication.store import DataStore

__all__ = [
    "BodyReader",
    "DamageReport",
    "DataStore",
    "Drives",
    "ShardLocations",
    "WriteTimes",
    "scheme_for",
]
