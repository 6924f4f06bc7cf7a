"""The texts with which `check`, `backup` and `restore` name damage, and tell the operator what to do about it."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from objstore.config.text import printable
from objstore.model.restore_window import KEPT, RETIRED, object_key_of, parse_retired_id

__all__ = ["CONTROL_STEP", "IN_WINDOW", "REPAIR_STEP", "SUPERSEDED_NOTE", "version_name"]

REPAIR_STEP: Final = (
    "run `objstore-node scrub start --wait`, which repairs what the redundancy allows, and then `objstore-node scrub list`, "
    "which shows the rest and what to do about it."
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
