"""The files on one local drive: the shard file format, the drive interface, and durable publication of files.

This package reads and writes one drive at a time. `objstore.drive_management` sees all directories of a node, and decides
which of them are in service.
"""

from objstore.storage.aligned import BUFFERS, AlignedBuffers
from objstore.storage.atomic_files import (
    create_directory,
    create_file,
    replace_file,
    sync_directory,
)
from objstore.storage.drive import Drive, DriveIdentity, DriveUsage, TrashReport
from objstore.storage.format import Buffer, NewShard, ShardHeader, ShardId
from objstore.storage.layout import format_drive, read_identity
from objstore.storage.posix_drive import DriveSettings, PosixDrive

__all__ = [
    "BUFFERS",
    "AlignedBuffers",
    "Buffer",
    "Drive",
    "DriveIdentity",
    "DriveSettings",
    "DriveUsage",
    "NewShard",
    "PosixDrive",
    "ShardHeader",
    "ShardId",
    "TrashReport",
    "create_directory",
    "create_file",
    "format_drive",
    "read_identity",
    "replace_file",
    "sync_directory",
]
