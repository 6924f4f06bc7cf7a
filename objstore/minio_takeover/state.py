"""The states of a server's volumes during the takeover, and the errors for the states that a command does not accept. Blocks.

The state is derived from the volumes each time, because MinIO, older releases and operators change them too. DESIGN.md has the
transitions. No next step tells the operator to delete anything: whatever is in the way is moved, because it may be the last copy.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from objstore.config.volumes import (
    MINIO_NAME,
    REMOVING_NAME,
    STORE_NAME,
    concerns_minio,
    has_minio_data,
    has_store,
    volume_of,
)
from objstore.minio_takeover.record import ImportRecord, inspect_store
from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import reachable

__all__ = [
    "CLEANUP_REFUSALS",
    "IMPORT_REFUSALS",
    "MOVE_AWAY",
    "NEEDS_IMPORT",
    "REUSED_REFUSAL",
    "START_REFUSALS",
    "Refusal",
    "State",
    "is_being_cleaned",
    "raise_if_refused",
    "read_state",
    "state_after_import",
]

_NEARBY_ENTRIES_MAX: Final = 1000
"""How many entries of a volume are searched for misplaced data. It bounds the time until the error is printed."""
_NEARBY_HINTS_MAX: Final = 4
"""How many such places an error names."""


class State(Enum):
    """What the volumes contain."""

    BLANK = auto()
    """Neither MinIO's files nor a store."""
    MINIO = auto()
    """MinIO's files, whose import has not begun."""
    IMPORTING = auto()
    """A store whose import has not finished. It has never served a client, so it can be discarded."""
    IMPORTED = auto()
    """The imported store, and MinIO's files."""
    CLEANING = auto()
    """The imported store, and what `cleanup-minio` has not removed yet. From here on, the store has the only copy."""
    CLEANED = auto()
    """Only the imported store."""
    REUSED = auto()
    """The imported store, and a MinIO installation other than the imported one."""
    REMAINS = auto()
    """What an interrupted cleanup has left, without the store."""
    OTHER_STORE = auto()
    """A store that no import has created."""
    SHARED = auto()
    """A store that no import has created, and MinIO's files."""


NEEDS_IMPORT: Final = frozenset({State.MINIO, State.IMPORTING})


class Refusal(NamedTuple):
    """The texts of the error for a state that a start or a command does not accept."""

    cause: str
    next_step: str


MOVE_AWAY: Final = f"move {MINIO_NAME} and MinIO's bucket directories out of the volumes"
_UNFINISHED: Final = Refusal(
    cause="the volumes have no record of a finished import from MinIO",
    next_step="to resume the import, start a standalone server on all of them with OBJSTORE_IMPORT_MINIO=true",
)
_REMAINS: Final = Refusal(
    cause="the cleanup has begun to remove MinIO's files, but the store that has the only complete copy is missing",
    next_step=f"put {STORE_NAME} back into the volumes, or restore a backup",
)
_NOTHING_TO_IMPORT: Final = Refusal(
    cause="there is nothing to import: the volumes have neither MinIO's data nor a store",
    next_step=f"mount and name the directories that contain {MINIO_NAME} or {STORE_NAME}. "
    "To create an empty store, unset OBJSTORE_IMPORT_MINIO for the server",
)
_HAS_OTHER_STORE: Final = Refusal(
    cause="MinIO's files cannot be imported, because the volumes already have a store",
    next_step=f"{MOVE_AWAY} into empty ones, and start the server on those. "
    "To serve the existing store, unset OBJSTORE_IMPORT_MINIO",
)
_NOTHING_TO_CLEAN: Final = Refusal(
    cause="these volumes have no store whose import from MinIO has finished, or it has become a cluster",
    next_step="name the volumes of a standalone server that has started with OBJSTORE_IMPORT_MINIO=true",
)
REUSED_REFUSAL: Final = Refusal(
    cause=f"the imported files of MinIO were removed, so {STORE_NAME} has the only copy. MinIO has since started a new "
    "installation in the volumes, which objstore does not serve",
    next_step=f"copy what clients wrote to it with an S3 client, and {MOVE_AWAY}",
)

START_REFUSALS: Final[Mapping[State, Refusal]] = {
    State.MINIO: _UNFINISHED,
    State.IMPORTING: _UNFINISHED,
    State.REMAINS: _REMAINS,
}
"""The states that stop a server which may not import."""
IMPORT_REFUSALS: Final[Mapping[State, Refusal]] = {
    State.BLANK: _NOTHING_TO_IMPORT,
    State.SHARED: _HAS_OTHER_STORE,
    State.REMAINS: _REMAINS,
}
"""The states that stop a standalone server with the setting `import_minio`."""
CLEANUP_REFUSALS: Final[Mapping[State, Refusal]] = {
    State.BLANK: _NOTHING_TO_CLEAN,
    State.MINIO: _NOTHING_TO_CLEAN,
    State.IMPORTING: _NOTHING_TO_CLEAN,
    State.REUSED: REUSED_REFUSAL,
    State.REMAINS: _NOTHING_TO_CLEAN,
    State.OTHER_STORE: _NOTHING_TO_CLEAN,
    State.SHARED: _NOTHING_TO_CLEAN,
}
"""The states that stop `cleanup-minio`: all but `IMPORTED`, `CLEANING` and `CLEANED`."""


def read_state(directories: Sequence[Path]) -> tuple[State, ImportRecord]:
    """Return the state of the volumes of these data directories, and the record of their import, or an empty record."""
    volumes = [volume_of(directory) for directory in directories]
    is_formatted = any(map(has_store, directories))
    record: ImportRecord | None = None
    buckets: set[str] = set()
    if any(map(concerns_minio, directories)):
        record, buckets = inspect_store(directories)

    if record is None:
        state = _state_without_record(
            directories, is_formatted=is_formatted, has_buckets=bool(buckets)
        )
        return state, ImportRecord()
    if not record.finished_at:
        return State.IMPORTING, record
    return state_after_import(volumes, record), record


def _state_without_record(
    directories: Sequence[Path], *, is_formatted: bool, has_buckets: bool
) -> State:
    """Return the state of volumes that have no import record. `is_formatted` says whether they have a store at all."""
    volumes = [volume_of(directory) for directory in directories]
    if not is_formatted and any(map(is_being_cleaned, volumes)):
        return State.REMAINS  # A cleanup has begun, but the imported store is missing.
    if not any(map(has_minio_data, volumes)):
        return State.OTHER_STORE if is_formatted else State.BLANK
    # An import can be killed between formatting its store and writing its record. That store is in a subdirectory of the
    # volumes and has no buckets, so the import can use it. Any other store is not the import's.
    is_in_subdirectory = volumes != list(directories)
    if has_buckets or (is_formatted and not is_in_subdirectory):
        return State.SHARED  # MinIO's files lie beside a store that no import has created.
    return State.MINIO


def state_after_import(volumes: Sequence[Path], record: ImportRecord) -> State:
    """Return the state of volumes whose import has finished: `IMPORTED`, `CLEANING`, `CLEANED` or `REUSED`.

    The first three say whether `cleanup-minio` has removed none, some or all of MinIO's files. `REUSED` means that MinIO has
    created a new installation in the volumes.
    """
    minio_drives = [volume for volume in volumes if has_minio_data(volume)]
    if _is_other_installation(minio_drives, record.installation):
        return State.REUSED
    # A cleanup renames MinIO's system directory. If a volume has both names, MinIO has created it again.
    if any(map(is_being_cleaned, minio_drives)):
        return State.REUSED
    if any(map(is_being_cleaned, volumes)):
        return State.CLEANING
    return State.IMPORTED if minio_drives else State.CLEANED


def _is_other_installation(minio_drives: Sequence[Path], imported_id: str) -> bool:
    """Return whether every readable `format.json` of MinIO has an ID other than the imported one. False if none is readable."""
    format_files = []
    for drive in minio_drives:
        with suppress(OSError):
            format_files.append((drive / MINIO_NAME / "format.json").read_bytes())
    if not format_files:
        return False
    quoted_id = f'"{imported_id}"'.encode()
    return all(b'"id"' in content and quoted_id not in content for content in format_files)


def is_being_cleaned(volume: Path) -> bool:
    """Return whether `cleanup-minio` has begun to remove MinIO's files from the volume, and has not finished."""
    return os.access(volume / REMOVING_NAME, os.F_OK)


def raise_if_refused(
    refusals: Mapping[State, Refusal], state: State, directories: Sequence[Path]
) -> None:
    """Raise the `StartupError` that the table `refusals` has for this state. Do nothing if it has none."""
    refusal = refusals.get(state)
    if refusal is None:
        return
    hints = _data_nearby(volume_of(directories[0]).absolute()) if state is State.BLANK else []
    raise StartupError(refusal.cause, *hints, next_step=refusal.next_step)


def _data_nearby(volume: Path) -> list[str]:
    """Describe MinIO's data and stores one level above or below an empty volume, in case the operator named the wrong level."""
    try:
        candidates = [volume.parent, *islice(volume.iterdir(), _NEARBY_ENTRIES_MAX)]
    except OSError:
        return []
    paths = reachable(candidates)
    hints = [f"{path} has MinIO's data" for path in paths if has_minio_data(path)]
    stores = [path for path in paths if has_store(path) or has_store(path / STORE_NAME)]
    hints += [f"{path} has a store" for path in stores]
    return hints[:_NEARBY_HINTS_MAX]
