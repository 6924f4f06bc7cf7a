"""The states of a server's volumes on the way from MinIO to objstore, and what each state refuses. Blocks.

    MINIO -start-> IMPORTING -start-> IMPORTED -cleanup-> CLEANING -cleanup-> CLEANED -MinIO starts-> REUSED

The state is derived from the volumes each time, because MinIO, older releases and operators change them too.
No remedy removes anything: whatever is in the way is moved, because it may be the last copy.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from itertools import islice
from pathlib import Path
from typing import Final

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
    "REUSED",
    "START_REFUSALS",
    "State",
    "read_state",
    "refuse",
    "state_after_import",
]


class State(Enum):
    """What the volumes contain."""

    BLANK = auto()
    MINIO = auto()
    IMPORTING = auto()
    """A store that has never served a client, so it can be discarded."""
    IMPORTED = auto()
    CLEANING = auto()
    """From here on, the store has the only copy."""
    CLEANED = auto()
    REUSED = auto()
    """The store, and a MinIO installation other than the imported one."""
    REMAINS = auto()
    """What an interrupted cleanup has left, without the store."""
    OTHER_STORE = auto()
    """A store that no import has created."""
    SHARED = auto()
    """Such a store, and MinIO's files."""


_Refusals = Mapping[State, tuple[str, str]]
MOVE_AWAY: Final = f"move {MINIO_NAME} and MinIO's bucket directories out of the volumes"
_UNFINISHED: Final = (
    "the volumes have no record of a finished import from MinIO",
    "to resume the import, start a standalone server on all of them with OBJSTORE_IMPORT_MINIO=true",
)
_REMAINS: Final = (
    "the cleanup has begun to remove MinIO's files, but the store that has the only complete copy is missing",
    f"put {STORE_NAME} back into the volumes, or restore a backup",
)
REUSED: Final = (
    (
        f"the imported files of MinIO were removed, so {STORE_NAME} has the only copy. MinIO has since started a new "
        "installation in the volumes, which objstore does not serve"
    ),
    f"copy what clients wrote to it with an S3 client, and {MOVE_AWAY}",
)
START_REFUSALS: Final[_Refusals] = {
    State.MINIO: _UNFINISHED,
    State.IMPORTING: _UNFINISHED,
    State.REMAINS: _REMAINS,
}
"""The cause and the next step for a start that may not import."""
IMPORT_REFUSALS: Final[_Refusals] = {
    State.BLANK: (
        "there is nothing to import: the volumes have neither MinIO's data nor a store",
        (
            f"mount and name the directories that contain {MINIO_NAME} or {STORE_NAME}. "
            "To create an empty store, unset OBJSTORE_IMPORT_MINIO for the server"
        ),
    ),
    State.SHARED: (
        "MinIO's files cannot be imported, because the volumes already have a store",
        f"{MOVE_AWAY} into empty ones, and start the server on those. To serve the existing store, unset OBJSTORE_IMPORT_MINIO",
    ),
    State.REMAINS: _REMAINS,
}
CLEANUP_REFUSALS: Final[_Refusals] = {
    **dict.fromkeys(
        {*State} - {State.IMPORTED, State.CLEANING, State.CLEANED},
        (
            "these volumes have no store whose import from MinIO has finished, or it has become a cluster",
            "name the volumes of a standalone server that has started with OBJSTORE_IMPORT_MINIO=true",
        ),
    ),
    State.REUSED: REUSED,
}


def read_state(directories: Sequence[Path]) -> tuple[State, ImportRecord]:
    """Return the state, and the record of the import, which is empty if there is none."""
    volumes, is_formatted = [*map(volume_of, directories)], any(map(has_store, directories))
    is_nested = volumes != [*directories]
    record, buckets = (
        inspect_store(directories) if any(map(concerns_minio, directories)) else (None, set())
    )
    if record:
        return state_after_import(
            volumes, record
        ) if record.finished_at else State.IMPORTING, record
    if not is_formatted and any(map(_is_being_removed, volumes)):
        state = State.REMAINS
    elif not any(map(has_minio_data, volumes)):
        state = State.OTHER_STORE if is_formatted else State.BLANK
    else:  # An import can be killed between formatting the store and writing its record.
        state = State.SHARED if buckets or (is_formatted and not is_nested) else State.MINIO
    return state, ImportRecord()


def state_after_import(volumes: Sequence[Path], record: ImportRecord) -> State:
    drives, formats = [*filter(has_minio_data, volumes)], []
    for drive in drives:
        with suppress(OSError):
            formats.append((drive / MINIO_NAME / "format.json").read_bytes())
    own = f'"{record.installation}"'.encode()
    is_other = formats and all(b'"id"' in text and own not in text for text in formats)
    if is_other or any(map(_is_being_removed, drives)):
        return State.REUSED
    if any(map(_is_being_removed, volumes)):
        return State.CLEANING
    return State.IMPORTED if drives else State.CLEANED


def refuse(refusals: _Refusals, state: State, directories: Sequence[Path]) -> None:
    """Raise `StartupError` if the state is among the refusals."""
    if state not in refusals:
        return
    cause, step = refusals[state]
    volume, nearby = volume_of(directories[0]).absolute(), []
    with suppress(OSError):
        nearby = [volume.parent, *islice(volume.iterdir(), 1000)] if state is State.BLANK else []
    nearby = reachable(nearby)
    hints = [f"{one} has MinIO's data" for one in nearby if has_minio_data(one)]
    hints += [
        f"{one} has a store" for one in nearby if has_store(one) or has_store(one / STORE_NAME)
    ]
    raise StartupError(cause, *hints[:4], next_step=step)


def _is_being_removed(volume: Path) -> bool:
    return os.access(volume / REMOVING_NAME, os.F_OK)
