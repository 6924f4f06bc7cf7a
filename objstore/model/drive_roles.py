"""Drive roles. A data drive holds shards and catalog replicas. A catalog drive, normally an SSD, holds only catalog replicas.

A drive keeps its role for life, and its ID shows the role. So every record, ring, log and message that names a drive or a
replica also tells its role, without a lookup and in every process. A replacement has the role of the drive whose slot it takes.
"""

from __future__ import annotations

from typing import Final, Literal, TypeAlias

from objstore.model.names import DriveId

__all__ = [
    "CATALOG_ROLE",
    "DATA_ROLE",
    "DriveRole",
    "is_catalog_drive",
    "new_drive_id",
    "role_of",
]

DriveRole: TypeAlias = Literal["data", "catalog"]
DATA_ROLE: Final = "data"
CATALOG_ROLE: Final = "catalog"
_PREFIX: Final = "cat-"


def new_drive_id(role: DriveRole, random: bytes) -> DriveId:
    return DriveId((_PREFIX if role == CATALOG_ROLE else "") + random.hex())


def is_catalog_drive(name: str) -> bool:
    """Return whether a drive ID, a ring slot or a replica ID names a catalog drive."""
    return name.startswith(_PREFIX)


def role_of(name: str) -> DriveRole:
    return CATALOG_ROLE if is_catalog_drive(name) else DATA_ROLE
