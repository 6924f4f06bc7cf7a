"""The protection that a layout gives against lost drives, as the banner, `capacity` and the manual state it. Pure."""

from __future__ import annotations

import msgspec

from objstore.consensus.quorum import majority_size
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.plural import counted
from objstore.placement import Ring
from objstore.replication.quorums import stored_schemes
from objstore.replication.scheme import schemes_of

__all__ = ["Protection", "protection_of"]


class Protection(msgspec.Struct, frozen=True, kw_only=True):
    """The figures of a layout, for names and objects of every size, while all its drives are online."""

    catalog_replicas: int
    drives_without_outage: int
    """Any this many drives can fail at once while all requests keep working."""
    drives_without_loss: int
    """Any this many drives can be lost at once without losing an object that has all its shards and replicas."""
    small_bytes_per_byte: float
    """For objects between the inline limit and 128 KiB."""
    medium_bytes_per_byte: float
    """For objects of up to 512 KiB."""
    catalog_drives: int = 0
    """The catalog drives that hold replicas. The figures above hold for any mix of them and data drives."""
    replicas_on_catalog_drives: int = 0

    def text(self) -> str:
        outage, loss = (
            counted(count, "drive") if count else ""
            for count in (self.drives_without_outage, self.drives_without_loss)
        )
        return f"{counted(self.catalog_replicas, 'catalog replica')}; {_survival(outage, loss, 'one drive')}"

    def catalog_text(self) -> str:
        """Describe the loss of catalog drives alone, or return "" if there are none."""
        count, held, replicas = (
            self.catalog_drives,
            self.replicas_on_catalog_drives,
            self.catalog_replicas,
        )
        if not count:
            return ""
        every = "that drive" if count == 1 else "all catalog drives"

        def drives(lost: int) -> str:
            return every if lost >= count else counted(lost, "catalog drive") if lost else ""

        survival = _survival(
            drives(replicas - majority_size(replicas)),
            drives(count if held < replicas else replicas - 1),
            every if count == 1 else "one catalog drive",
        )
        return f"{held} of {counted(replicas, 'replica')} on {counted(count, 'catalog drive')}; {survival}"


def _survival(without_outage: str, without_loss: str, one: str) -> str:
    """The first two arguments name the drives that can be lost, and are empty if not even `one` can."""
    if not without_loss:
        return f"the loss of {one} can stop requests and destroy stored objects"
    if without_outage == without_loss:
        return f"requests and stored objects survive the loss of {without_loss}"
    objects = f"stored objects survive the loss of {without_loss}"
    if not without_outage:
        return f"the loss of {one} can stop requests, but {objects}"
    return f"requests survive the loss of {without_outage}, and {objects}"


def protection_of(
    ring: Ring, catalog_replicas: int, *, catalog: Ring | None = None, is_reduced: bool = False
) -> Protection:
    """No drive has two shards of a block or two replicas of a partition, so the figures do not depend on the placement.

    The metadata ring `catalog` adds the figures of its catalog drives.
    """
    members, rows = ((), []) if catalog is None else (catalog.members, catalog.rows())
    fast = {index for index, member in enumerate(members) if is_catalog_drive(member.drive)}
    schemes = schemes_of(ring)
    parity = min(scheme.m for scheme in stored_schemes(ring, is_reduced=is_reduced))
    return Protection(
        catalog_replicas=catalog_replicas,
        drives_without_outage=min(parity, catalog_replicas - majority_size(catalog_replicas)),
        drives_without_loss=min(parity, catalog_replicas - 1),
        small_bytes_per_byte=round(schemes.small.width / schemes.small.k, 3),
        medium_bytes_per_byte=round(schemes.medium.width / schemes.medium.k, 3),
        catalog_drives=len(fast),
        replicas_on_catalog_drives=max((len(fast.intersection(row)) for row in rows), default=0),
    )
