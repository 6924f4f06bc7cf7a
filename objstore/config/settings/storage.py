"""The settings of drives, data layout and background maintenance."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from objstore.config.setting_table import Kind, per_node, shared
from objstore.model.limits import INLINE_BYTES_ALONE, INLINE_BYTES_MAX, KIB, MIB

__all__ = ["StorageSettings"]

_DAY_S = 24 * 3600


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageSettings:
    """Data directories and storage layout."""

    dirs: tuple[Path, ...] = per_node(
        Kind.PATHS,
        "Data directories, one per drive. Missing directories are created only at the first start.",
        default=(),
        flag="",
        danger="Two directories on one disk count as two drives, but fail together.",
    )
    catalog_dirs: tuple[Path, ...] = per_node(
        Kind.PATHS,
        "Directories on SSDs, one per drive, that hold catalog replicas and no shards. They speed up listings, lookups and "
        "small objects of a store on hard disks. To stop using one, run `objstore-node drive retire DIR` first.",
        default=(),
        flag="--catalog-dir",
        danger="Release 0.5.0 cannot open a store that has had a catalog drive.",
    )
    store_id: str = per_node(
        Kind.TEXT,
        "Start only if the directories contain the store with this ID (`cluster_id` in `/_/health/cluster`). This prevents a "
        "new, empty store from being created when a volume is not mounted.",
        default="",
    )
    initial_tolerance: int = per_node(
        Kind.COUNT,
        "How many nodes, or drives of a standalone server, may fail at the same time in a new store. 2 needs at least five. It "
        "is read only when the store is created; `objstore-node tolerance` changes the choice later.",
        default=1,
        least=1,
        most=2,
    )
    initial_drive_tolerance: int = per_node(
        Kind.COUNT,
        "How many drives may fail at the same time in a new store, once it has six or more. 2 keeps five catalog replicas "
        "instead of three. It is read only when the store is created; `objstore-node tolerance --drives` changes it later.",
        default=2,
        least=1,
        most=2,
    )
    initial_data_tolerance: str = per_node(
        Kind.CHOICE,
        "What object data survives in a new cluster: the loss of a `node`, of a node and then a drive (`node+drive`), or of "
        "`two-nodes`. The first two need less space and at least three nodes. `auto` is `node+drive` for three to five nodes "
        "with several drives, and otherwise `two-nodes`. It is read only by the first node, when it creates the cluster; "
        "`objstore-node tolerance --survive` changes the choice later.",
        default="auto",
        choices=("auto", "node", "node+drive", "two-nodes"),
    )
    bucket_directories: bool = per_node(
        Kind.FLAG,
        "Create a bucket for each empty subdirectory of a data directory, as MinIO does after `mkdir`. "
        "Entries that cannot be buckets are left alone, and do not prevent formatting.",
        default=False,
    )
    import_minio: bool = per_node(
        Kind.FLAG,
        "If the directories are the volumes of a stopped, standalone MinIO, create the store beside MinIO's files and import "
        "them before serving. This happens once, and does not change MinIO's files. The server refuses directories that have "
        "neither MinIO's data nor a store.",
        default=False,
        flag="",
    )
    import_minio_accept_failures: bool = per_node(
        Kind.FLAG,
        "Finish the import of `import_minio` and serve, although some objects, configurations or users have failed.",
        default=False,
        flag="",
        danger="What has failed is missing from the store, and no later start imports it.",
    )
    import_minio_ignore_etags: bool = per_node(
        Kind.FLAG,
        "Let the import of `import_minio` copy objects whose ETags are not their MD5 digests, such as edited plain files.",
        default=False,
        flag="--ignore-etags",
        danger="A damaged plain file is imported as it is.",
    )
    compression: str = per_node(
        Kind.CHOICE,
        "Compress new objects in buckets that have no setting of their own. With `stored`, `objstore-node compression set "
        "--default` decides; a new store compresses nothing.",
        default="stored",
        choices=("stored", "on", "off"),
    )
    compress_encrypted: str = per_node(
        Kind.CHOICE,
        "Whether the default for compression includes encrypted objects. With `stored`, the same command decides.",
        default="stored",
        choices=("stored", "on", "off"),
        danger="The stored length of a compressed object reveals something about its content.",
    )
    inline_limit_bytes: int | None = per_node(
        Kind.BYTES,
        "Objects up to this size are stored in the catalog, which takes one write and one fsync. The maximum is 128 KiB. The "
        "default is 128 KiB with one or two directories, and 16 KiB with more, in a cluster, or once there was a catalog drive.",
        danger="Inline data is copied to every catalog replica and enlarges the catalog.",
        most=INLINE_BYTES_MAX,
    )
    block_bytes: int = per_node(
        Kind.BYTES,
        "Size of the blocks into which new objects are split: a power of two. A shard holds at most 31 MiB, so 32 MiB "
        "needs erasure coding, and 64 MiB at least three data shards. A code with more than four data shards uses larger "
        "blocks: a quarter of this size for each data shard, up to 1 MiB, and up to half again to avoid a short last block. "
        "With the default, any other redundant object or part of up to 12 MiB is one block.",
        default=4 * MIB,
        danger="Each in-flight upload buffers about two blocks, and their parity. When few uploads run, they "
        "share up to 24 MiB more.",
        least=64 * KIB,
        most=64 * MIB,
    )
    trash_retention_s: float = shared(
        Kind.SECONDS,
        "How long the files of deleted objects are kept before their space is freed.",
        default=float(_DAY_S),
        danger="0 frees space at once. That rules out recovery after a mistake, and can end downloads of replaced objects.",
    )
    change_log_age_s: float = shared(
        Kind.SECONDS,
        "How long a change waits in a bucket's change log for a notification or replication target.",
        default=7.0 * _DAY_S,
        least=1,
    )
    change_log_bytes: int = shared(
        Kind.BYTES,
        "The size limit of each bucket's change log. Beyond it the oldest changes are dropped, and their readers are told.",
        default=1024 * MIB,
        least=1,
    )
    abort_idle_uploads_s: float = shared(
        Kind.SECONDS,
        "Abort a multipart upload in any bucket when it has received no part for this long. With 0, only a client or a "
        "lifecycle rule aborts an upload.",
        default=0.0,
        danger="A client cannot resume an aborted upload. The time counts from the start of the last complete part, so it must "
        "exceed the time that two parts can take.",
    )
    drive_out_after_s: float = shared(
        Kind.SECONDS,
        "How long a drive may be offline before it is marked out and its shards are rebuilt on the other drives. 0 means never. "
        "Its catalog replicas move after 1 minute, or after this time if that is shorter.",
        default=600.0,
        danger="Until its shards are rebuilt, objects survive one failure less.",
    )
    drive_sleep: bool = per_node(
        Kind.FLAG,
        "Let the disks of an idle standalone server spin down: probes and housekeeping wait until other work wakes them.",
        default=False,
        danger="A disk gets 30 seconds to spin up, so requests also wait that much longer for one that hangs.",
    )
    sweep_age_s: float = shared(
        Kind.SECONDS,
        "Minimum age of orphaned shard files that the sweep removes, counted from the start of their write. A standalone "
        "server also removes those from before its last start. This also limits the duration of an upload: "
        "a PutObject or UploadPart request that takes longer can fail with 409 `OperationAborted`.",
        default=float(_DAY_S),
        danger="An upload or part that takes longer than this is rejected when it finishes.",
        least=1,
    )
    sweep_every_s: float = shared(
        Kind.SECONDS,
        "Interval between sweeps for orphaned shard files. Long sweeps extend it, to work at most 5% of the time.",
        renamed="sweep_interval_s",
        default=6 * 3_600.0,
        danger="A sweep lists every file and reads the whole catalog, at a throttled rate.",
        least=0.001,
    )
    scrub_interval_s: float = shared(
        Kind.SECONDS,
        "Interval between the starts of two scrub passes, which verify all data and repair it. 0 turns scheduled passes off.",
        default=14.0 * _DAY_S,
        danger="Without the scrub, damage in data that no client reads can accumulate until it cannot be repaired.",
    )
    scrub_rate_bytes: int = shared(
        Kind.BYTES,
        "Maximum number of bytes per second that the scrub reads from each drive.",
        default=64 * MIB,
        danger="At a low rate, a pass can take longer than the interval.",
        least=1,
    )
    backup_interval_s: float = shared(
        Kind.SECONDS,
        "How often you back up the store, such as `1d`. The status and an alert report an overdue backup if none has "
        "been complete for 1.25 intervals. This starts no backups. 0 turns the check off.",
        default=0.0,
    )
    reserve_bytes: int = per_node(
        Kind.BYTES,
        "Free space to keep on each drive. Below it, writes are rejected and deletes still work. 0 selects 2% of the "
        "filesystem, from 1 to 20 GiB, but at most 10%.",
        default=0,
        danger="If the reserve is too small, the catalog can run out of space, and then deletes fail too.",
    )

    @property
    def all_dirs(self) -> tuple[Path, ...]:
        """The data directories, followed by the catalog directories."""
        return (*self.dirs, *self.catalog_dirs)

    @property
    def fixed_compression(self) -> dict[str, bool]:
        """The fields of the default `CompressionSetting` that the control store does not decide."""
        words = {"is_enabled": self.compression, "allows_encrypted": self.compress_encrypted}
        return {name: word == "on" for name, word in words.items() if word != "stored"}

    @property
    def inline_bytes_max(self) -> int:
        """The size up to which an object is stored in the catalog. Unless it is set, the server chooses it at startup."""
        return INLINE_BYTES_ALONE if self.inline_limit_bytes is None else self.inline_limit_bytes
