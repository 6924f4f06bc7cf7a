"""Local drive storage: the shard file format, the drive interface, and durable publication of files."""

from objstore.storage.aligned import BUFFERS, AlignedBuffers
from objstore.storage.drive import Drive, DriveUsage, TrashReport
from objstore.storage.format import Buffer, NewShard, ShardHeader, ShardId

__all__ = [
    "BUFFERS",
    "AlignedBuffers",
    "Buffer",
    "Drive",
    "DriveUsage",
    "NewShard",
    "ShardHeader",
    "ShardId",
    "TrashReport",
]
