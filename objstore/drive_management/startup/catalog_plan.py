"""The rules of the startup plan that concern catalog drives. Each raises `StartupError` before anything is changed. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from objstore.drive_management.startup.facts import DirectoryProbe, RecordedLayout
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, is_catalog_drive, role_of
from objstore.model.startup import StartupError

__all__ = ["reject_lost_data_drives", "reject_wrong_roles"]

_LIST_AS: Final = {
    DATA_ROLE: "list it as a data directory",
    CATALOG_ROLE: "list it with `serve --catalog-dir DIR` or in catalog_dirs",
}


def reject_wrong_roles(probes: Sequence[DirectoryProbe], known: RecordedLayout | None) -> None:
    """Refuse a drive that is listed for the other role, and likewise its mount point while it is not mounted."""
    members = {} if known is None else known.members
    present = {s.drive for s in probes}
    for s in probes:
        expected = [d for d, path in members.items() if path == s.path and d not in present]
        if s.drive and (role := role_of(s.drive)) != s.role:
            raise StartupError(
                f"{s.path} holds a {role} drive, but is listed as a {s.role} directory",
                next_step=f"{_LIST_AS[role]}. To change its role, retire it with "
                f"`objstore-node drive retire {s.path}`, then move its contents aside",
            )
        if expected and not (s.drive or s.is_prepared) and s.role not in map(role_of, expected):
            role = role_of(expected[0])
            raise StartupError(
                f"{s.path} is the path of a {role} drive that is not there, but is listed as a {s.role} directory",
                next_step=f"mount the drive, and {_LIST_AS[role]}. For a new {s.role} drive, list another path",
            )


def reject_lost_data_drives(
    probes: Sequence[DirectoryProbe], known: RecordedLayout, outdated: Collection[str]
) -> None:
    """Refuse new paths in place of half of the data drives or more, which are far more likely mistyped than lost.

    A path in `outdated` holds an old copy of a drive, such as a restored backup, and counts like an empty one. Without catalog
    drives, the majorities of the catalog rule that out.
    """
    if known.is_partial or not any(map(is_catalog_drive, known.members)):
        return
    needed = {d for d in known.members if not is_catalog_drive(d) and d not in known.marked}
    new = [
        s.path
        for s in probes
        if s.role == DATA_ROLE and (s.drive not in known.members or s.path in outdated)
        if s.path not in known.members.values()
    ]
    missing = needed - {s.drive for s in probes if s.path not in new}
    if new and missing and 2 * len(missing) >= len(needed):
        raise StartupError(
            f"too few of the store's data drives are available to let {', '.join(new)} replace the others",
            *sorted(f"{known.members[drive]}: not listed, or not mounted" for drive in missing),
            *(f"{path}: an outdated copy" for path in new if path in outdated),
            next_step="mount and list the missing directories. If their drives are lost, mount empty filesystems at their paths",
        )
