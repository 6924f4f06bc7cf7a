"""The texts with which `check`, `backup` and `restore` name damage, and tell the operator what to do about it."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from objstore.config.text import printable
from objstore.model.restore_window import KEPT, RETIRED, object_key_of, parse_retired_id

__all__ = [
    "CONTROL_STEP",
    "IN_WINDOW",
    "NO_CATALOG_STEP",
    "NO_MAJORITY_STEP",
    "REPAIR_STEP",
    "REPLACE_STEP",
    "SUPERSEDED_NOTE",
    "version_name",
]

REPAIR_STEP: Final = (
    "run `objstore-node scrub start --wait`, which repairs what the redundancy allows, and then `objstore-node scrub list`, "
    "which shows the rest and what to do about it."
)
_MOUNT: Final = "mount and list every drive of the store."
REPLACE_STEP: Final = (
    f"{_MOUNT} To replace a lost drive, start the server with an empty filesystem at its path, or with another empty "
    "directory in its place. The server then rebuilds what the redundancy allows."
)
NO_MAJORITY_STEP: Final = (
    f"{_MOUNT} The drives that were found lack a majority of the catalog's replicas, so empty drives cannot replace the "
    "others. If those are permanently lost, restore a backup, or salvage the rest with `backup --without-majority`."
)
NO_CATALOG_STEP: Final = (
    f"{_MOUNT} The drives that were found have no replica of some or all of the catalog, so empty drives cannot replace "
    "the others. If those are permanently lost, restore an earlier backup."
)
IN_WINDOW: Final = " (kept by the restore window)"
_KEEPERS: Final = {RETIRED: IN_WINDOW, KEPT: " (kept by a snapshot)"}
CONTROL_STEP: Final = "A restart repairs a damaged control.sqlite from its replicas. If it has no intact one, restore a backup."
SUPERSEDED_NOTE: Final = (
    "note: damaged versions that were replaced, deleted or dismissed, and stay unreadable"
)


def version_name(bucket: str, key: bytes, version_id: str) -> str:
    """Return the printable name of an object version, or of an open upload if the ID is empty."""
    where = _KEEPERS.get(key[: len(RETIRED)], "")
    if where:  # The operator knows it by its former name.
        key = object_key_of(key)
        with suppress(ValueError):
            version_id = parse_retired_id(version_id)[1]
    version = f" (version {version_id})" if version_id != "null" else ""
    what = version if version_id else " (incomplete multipart upload)"
    return printable(f"{bucket}/{key.decode(errors='backslashreplace')}{what}{where}")
