"""The entries that filesystems, NAS systems, file managers and version control create in a directory by themselves.

They are never data of a store: a directory that has nothing else is empty, and code that walks a store skips them. They can
appear at any depth and at any time. Case is ignored, as on the systems that create them.
"""

from __future__ import annotations

import re
from typing import Final

__all__ = ["is_sidecar", "is_system_entry"]

_SIDECARS: Final = (
    *(".DS_Store", "._*", ".AppleDouble", ".localized", "Icon\r"),  # macOS and Netatalk
    *("Thumbs.db", "ehthumbs.db", "desktop.ini", ".directory"),  # Windows and KDE
    *("@eaDir", ".@__thumb", ".@__desc", ".streams", ".wdmc"),  # Synology, QNAP and WD
)
_OTHERS: Final = (
    # Filesystems, their quotas and their snapshots
    *("lost+found", "aquota.user", "aquota.group", "quota.user", "quota.group", ".quota"),
    *(".zfs", ".snap", ".snapshot", ".snapshots", "~snapshot", ".trashcan"),
    # Files that were deleted while they were open
    *(".nfs*", ".fuse_hidden*", ".smbdelete*", ".__smb*"),
    # Synology
    *("#recycle", "#snapshot", "@tmp", "@sharebin", "@SynoEAStream", ".SynologyWorkingDirectory"),
    # QNAP
    *("@Recycle", "@Recently-Snapshot", "@Transcode", ".@__qini", ".@upload_cache", ".qsync"),
    # Samba, TrueNAS and Unraid
    *(".recycle", ".Recycle.Bin", ".windows", ".winacl"),
    # macOS and Netatalk
    *(".fseventsd", ".Spotlight-V100", ".Trashes", ".TemporaryItems", ".DocumentRevisions-V100"),
    *(".metadata_never_index", ".VolumeIcon.icns", ".com.apple.timemachine.*", ".apdisk"),
    *(".AppleDB", ".AppleDesktop", "Network Trash Folder", "Temporary Items"),
    # Windows, and Linux desktops
    *("System Volume Information", "$RECYCLE.BIN", ".Trash", ".Trash-*"),
    # Syncthing, and placeholders for version control
    *(".stfolder", ".stignore", ".stversions", ".gitkeep", ".keep", ".gitignore"),
)


def _pattern(*names: str) -> re.Pattern[str]:
    choices = "|".join(re.escape(name).replace(r"\*", ".*") for name in names)
    return re.compile(choices, re.IGNORECASE | re.ASCII | re.DOTALL)


_SIDECAR: Final = _pattern(*_SIDECARS)
_ANY: Final = _pattern(*_SIDECARS, *_OTHERS)


def is_system_entry(name: str) -> bool:
    return _ANY.fullmatch(name) is not None


def is_sidecar(name: str) -> bool:
    """Return whether a system entry only describes its folder or the files in it, and so may be removed with them."""
    return _SIDECAR.fullmatch(name) is not None
