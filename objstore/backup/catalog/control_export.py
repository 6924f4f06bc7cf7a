"""The buckets, identities and keys of a store, apart from its layout, and a new control store that has them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from objstore.backup.file_errors import writing
from objstore.backup.shards.block_layout import FIRST_RING
from objstore.cluster.control.keys import CONFIGURATIONS, IN_BACKUP, LEVEL_KEY, declaration_of
from objstore.cluster.control.reader import ControlReader, digest_of
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.writer import open_control_writer
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.stored_rings import DATA_RINGS, ring_key
from objstore.config.root_keys import ROOT_KEYS_FILE, STORE_KEY_FILE, key_file_text, read_key_copies
from objstore.drive_management.minio_notes import SETTINGS
from objstore.drive_management.store_key import inspect_store_key
from objstore.integrity.store_reader import StoreLayout, read_layout
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.features import LINKED_DATA
from objstore.model.names import BucketId, DriveId, NodeId
from objstore.model.objects import BucketRecord
from objstore.model.startup import StartupError
from objstore.model.versioned import RecordCodec
from objstore.placement import DATA_PARTITIONS, ONE_ZONE, Member, Ring, assign
from objstore.replication.data_rings import DataRings
from objstore.service.registry import BUCKETS, configuration_prefix
from objstore.storage.atomic_files import replace_file

__all__ = [
    "KEY_LOST",
    "ControlExport",
    "export_control",
    "one_drive_items",
    "write_control",
    "write_files",
]

KEY_LOST: Final = (
    f"no directory has an intact {STORE_KEY_FILE}, so the access keys in this backup cannot be used, and --keep removes "
    "nothing: copy that file from an earlier backup into the store's directories"
)
_BUCKET: Final = RecordCodec(BucketRecord, version=1)


class ControlExport(NamedTuple):
    """The control store of a store at one revision."""

    store: str
    content: Mapping[str, bytes]
    files: Mapping[str, bytes]
    """The key files and the settings that a data directory has beside its databases, by name."""
    warnings: Sequence[str] = ()
    """Why something may be missing."""

    def buckets(self) -> list[BucketRecord]:
        return [_BUCKET.decode(value) for value in self._below(BUCKETS).values()]

    def data_rings(self) -> DataRings:
        rings = map(Ring.decode, self._below(DATA_RINGS).values())
        return DataRings({ring.version: ring for ring in rings})

    def user_items(self, buckets: Collection[BucketId]) -> dict[str, bytes]:
        """Return the items that do not depend on the store's layout, with these buckets only."""
        kept = [bucket for bucket in self.buckets() if bucket.bucket_id in buckets]
        owners = {BUCKETS + bucket.name for bucket in kept} | {*map(configuration_prefix, kept)}
        items = {}
        for key, value in self.content.items():
            name = declaration_of(key)
            owner = "/".join(key.split("/")[:2]) + "/" if name == CONFIGURATIONS else key
            if IN_BACKUP.get(name) and (name not in {BUCKETS, CONFIGURATIONS} or owner in owners):
                items[key] = value
        # The data IDs of a backup name their origin, which older releases would misread.
        items[LEVEL_KEY] = b"%d" % max(int(items.get(LEVEL_KEY) or 0), LINKED_DATA.level)
        for bucket in kept:
            if bucket.settings_revision:
                # The partitions were read before the record, so the restored server sends them its settings again.
                pending = msgspec.structs.replace(bucket, settings_applied=0)
                items[BUCKETS + bucket.name] = _BUCKET.encode(pending)
        return items

    def _below(self, prefix: str) -> dict[str, bytes]:
        return {key: value for key, value in self.content.items() if key.startswith(prefix)}


def export_control(store: str, directories: Sequence[Path]) -> ControlExport:
    """Read the newest intact control store and the keys from private copies of a standalone store's directories.

    Blocks. Raises `StartupError`.
    """
    layout, content = _newest_intact(directories)
    warnings, files = list[str](), dict[str, bytes]()
    key = inspect_store_key(layout.control_file, directories)
    if key.intact is not None:
        files[STORE_KEY_FILE] = key.intact.read_bytes()
    elif key.is_lost:
        warnings.append(KEY_LOST)
    copies = read_key_copies(directories)
    if pairs := Counter(copy.pair for copy in copies if copy.pair is not None):
        files[ROOT_KEYS_FILE] = key_file_text(pairs.most_common(1)[0][0]).encode()
    elif any(copy.is_damaged for copy in copies):
        warnings.append(
            f"every {ROOT_KEYS_FILE} is damaged, so a restored store gets new root keys"
        )
    for path in filter(Path.exists, (directory / SETTINGS.name for directory in directories)):
        files[SETTINGS.name] = path.read_bytes()
    return ControlExport(store, content, files, warnings)


def _newest_intact(directories: Sequence[Path]) -> tuple[StoreLayout, dict[str, bytes]]:
    while (layout := read_layout(directories)) is not None:
        with suppress(*READ_ERRORS), closing(ControlReader(layout.control_file)) as reader:
            return layout, {item.key: item.value for item in reader.list("", after="", limit=0)}
        directories = [one for one in directories if one != layout.control_file.parent]
    raise StartupError(f"every {CONTROL_FILE_NAME} is damaged", next_step="restore another backup")


def one_drive_items(drive: DriveId) -> dict[str, bytes]:
    """Return the drive record and the data ring of a backup with one copy."""
    member = Member(drive, NodeId("node-1"), ONE_ZONE)
    ring = assign((member,), None, partitions_count=DATA_PARTITIONS, width=1, version=FIRST_RING)
    return {
        DRIVES + drive: msgspec.json.encode(DriveRecord(drive, "")),
        ring_key(DATA_RINGS, ring.version): ring.encode(),
    }


def write_control(directory: Path, items: Mapping[str, bytes]) -> None:
    """Create a control store with these items. Blocks."""
    with closing(open_control_writer(directory / CONTROL_FILE_NAME)) as connection:
        connection.pragma("journal_mode", "DELETE")
        with connection:
            for revision, (key, value) in enumerate(items.items(), 1):
                row = (key, value, revision, digest_of(key, value))
                for table in ("items", "changes"):
                    connection.execute(
                        f"INSERT INTO {table} (key, value, revision, digest) VALUES (?,?,?,?)",  # noqa: S608 - constants
                        row,
                    )


def write_files(directory: Path, files: Mapping[str, bytes]) -> None:
    """Write the `files` of an export. Blocks."""
    for name, content in files.items():
        with writing(directory / name):
            replace_file(directory / name, content)
