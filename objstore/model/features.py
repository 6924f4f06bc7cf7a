"""The table of features that older releases do not understand, with the cluster feature level that each needs.

An older node treats an unknown catalog command as corruption, and drops unknown fields when it rewrites a record. Every new
command, stored field and bucket configuration therefore has a row here. `objstore.cluster.feature_level.FeatureGate` rejects
writes that use it until all nodes support its level, and `objstore.model.versioned` stores the fields.

A released level is closed: a new feature takes the level after that of the last release.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec import Struct, structs

__all__ = [
    "BASE_LEVEL",
    "BATCHED_PURGES",
    "CATALOG_DRIVES",
    "COMPRESSION",
    "DATA_GOALS",
    "DRIVE_TOLERANCE",
    "ENCRYPTION",
    "ETCD_ZONES",
    "FEATURES",
    "FROZEN_CLASSES",
    "ICEBERG_VIEWS",
    "INVENTORY",
    "INVENTORY_MAPS",
    "KEY_RESTORES",
    "LARGE_PAGES",
    "LDAP_NAMES",
    "LIFECYCLE",
    "LINKED_DATA",
    "OBJECT_LOCK",
    "OUTBOUND_TARGETS",
    "PACKED_RECORDS",
    "PART_CHECKSUMS",
    "POINT_IN_TIME_RESTORE",
    "RATE_LIMITS",
    "REPLICATION_FALLBACKS",
    "REPLICATION_TRACKING",
    "REVERSIBLE_STARTS",
    "ROOT_KEY_ROTATION",
    "SETUP_FILES",
    "SHARED_CHARGES",
    "SMALL_CLUSTERS",
    "SNAPSHOTS",
    "SPREAD_BUCKETS",
    "SUPPORTED_LEVEL",
    "TABLE_ROLLBACKS",
    "TARGET_GRANTS",
    "TWO_LOSSES",
    "Feature",
    "GatedField",
    "feature_of",
    "gated_fields",
    "required_feature",
]


class Feature(NamedTuple):
    """A set of formats that may be written only at or above a cluster feature level."""

    name: str
    """Shown to clients whose request is rejected."""
    level: int
    formats: tuple[str, ...]
    """`Name` for a catalog command or IAM record, `Record.field` for a field, `?subresource` for a bucket configuration."""


BASE_LEVEL: Final = 1
"""The level of a store that has not used any of the features."""

SPREAD_BUCKETS: Final = Feature(
    "buckets in several partitions",
    2,
    ("FenceShard", "UnfenceShard", "DropFencedShard", "AdvanceVersioning"),
)
"""Also `BucketRecord.spread` above 1. Older releases store that field, but do not handle such a bucket correctly."""

OBJECT_LOCK: Final = Feature(
    "object lock",
    2,
    (
        *("?object-lock", "ObjectVersion.lock", "Upload.lock", "SetRetention", "SetLegalHold"),
        *("PutVersion.trusted_at", "CompleteUpload.trusted_at"),
        *("DeleteVersion.trusted_at", "DeleteVersion.bypass_governance"),
    ),
)

POINT_IN_TIME_RESTORE: Final = Feature(
    "point-in-time restore",
    2,
    ("?restore-window", "Conditions.if_sequence", "ObjectVersion.arrived"),
)

LIFECYCLE: Final = Feature(
    "lifecycle rules",
    2,
    (
        "?lifecycle",
        "ApplyLifecycle",
        "TransitionVersion",
        "WalkBucket",
        "PostponeDue",
        "AbortIdleUpload",
    ),
)

INVENTORY: Final = Feature("inventory reports", 2, ())
"""The control-store items below `inventories/`."""

INVENTORY_MAPS: Final = Feature("tags and user metadata in inventory reports", 3, ())
"""An older coordinator would leave these columns empty."""

ENCRYPTION: Final = Feature(
    "server-side encryption",
    2,
    ("ObjectVersion.encryption", "Upload.encryption", "Part.salt", "?encryption"),
)

OUTBOUND_TARGETS: Final = Feature("outbound targets", 2, ())
"""The control-store items below `targets/`, which the backups of older releases omit."""

TARGET_GRANTS: Final = Feature("target grants and credentials", 3, ("SavedReplication.grants",))
"""Also the target options that older releases would ignore."""

REPLICATION_TRACKING: Final = Feature(
    "tombstones and paused replication rules",
    3,
    (
        *("BucketSettings.tracks_replication", "MarkDeletions"),
        *("LogState.tracked_after", "LogState.paused_rules"),
    ),
)

TWO_LOSSES: Final = Feature("a tolerance of two losses", 3, ("_RingRecord.tolerance",))
"""Also the control-store item `tolerance`. Older releases would return to three catalog replicas."""

ETCD_ZONES: Final = Feature("etcd members by zone", 3, ())
"""Older releases would add the members again that were removed for the sake of zones."""

LDAP_NAMES: Final = Feature(
    "LDAP users with several names",
    4,
    ("LdapIdentity.deny_only_groups", "LdapIdentity.other_names"),
)

LINKED_DATA: Final = Feature("renames and linked copies", 3, ("CopyVersion", "RenameKey"))
"""Also data IDs with an origin, and the RPC `drive.link`."""

SNAPSHOTS: Final = Feature(
    "bucket snapshots",
    3,
    (
        *("BeginSnapshot", "CommitSnapshot", "DropSnapshot"),
        *("BucketRecord.has_snapshots", "BucketRecord.snapshot"),
        *("RestoreRun.snapshot", "RestoreRun.undo_snapshot"),
    ),
)

BATCHED_PURGES: Final = Feature(
    "bucket deletion in batches", 4, ("CloseShardForPurge", "PurgeShard", "PurgeTombstones")
)

PACKED_RECORDS: Final = Feature("packed catalog records", 4, ())
"""Catalog format 6. The form is local to each file, but it would prevent the rollback of a node."""

SHARED_CHARGES: Final = Feature(
    "renames and restores that quotas count once",
    4,
    ("RestoreVersion", "RenameKey.shares_charge", "ObjectVersion.charge"),
)

FROZEN_CLASSES: Final = Feature(
    "lifecycle transitions in buckets with snapshots",
    4,
    ("ApplyLifecycle.keeps_snapshots", "TransitionVersion.keeps_snapshots"),
)

DATA_GOALS: Final = Feature(
    "erasure coding across the drives of nodes",
    4,
    ("_RingRecord.goal", "_RingRecord.parity", "_RingRecord.wide_table"),
)
"""Also the mark in `Extent.misplaced`."""

TABLE_ROLLBACKS: Final = Feature("table rollbacks", 4, ())
"""An older coordinator would delete the newer files of the table (`RestoreRun.rollback`)."""

ICEBERG_VIEWS: Final = Feature("Iceberg views", 4, ())
"""Format 2 of the catalog object."""

DRIVE_TOLERANCE: Final = Feature("a tolerance of two drives", 5, ("_RingRecord.drive_tolerance",))
"""Older releases would return to three catalog replicas, and rewrite small objects with less parity."""

RATE_LIMITS: Final = Feature(
    "rate limits",
    5,
    (
        *("BucketRecord.rate_limit", "Entity.rate_limit", "Account.rate_limit"),
        *("LdapIdentity.rate_limit", "Provider.rate_limits"),
    ),
)

KEY_RESTORES: Final = Feature("restores of single keys", 5, ("RestoreRun.keys",))

PART_CHECKSUMS: Final = Feature("part checksums in uploads without an algorithm", 5, ())
"""Older releases assume that `Part.checksum` has the algorithm of the object's checksum."""

COMPRESSION: Final = Feature(
    "compression",
    5,
    (
        *("ObjectVersion.compression", "Part.compression", "BucketRecord.compression"),
        *("ReplaceExtent.compression", "CompressInline"),
    ),
)
"""Also the control-store item `compression` and those below `jobs/compress/`."""

SETUP_FILES: Final = Feature("setup files", 6, ())
"""The control-store items below `setup/`, which the backups of older releases omit."""

REVERSIBLE_STARTS: Final = Feature(
    "serials and reversible removals in setup files",
    7,
    ("LastRun.serial", "LastRun.withheld", "LastRun.kept"),
)
"""Also the control-store items below `setup/set-aside/`, which an older release would neither discard nor back up."""

ROOT_KEY_ROTATION: Final = Feature("the rotation of root keys", 7, ())
"""Older releases would ignore the control-store item with the new keys, and accept the revoked ones."""

SMALL_CLUSTERS: Final = Feature("the catalog layouts of one and two nodes", 7, ())
"""An older coordinator would undo them. It reads them correctly, so they wait for the upgrade but do not raise the level."""

CATALOG_DRIVES: Final = Feature("catalog drives", 7, ())
"""Drive IDs with the prefix of `objstore.model.drive_roles`. An older release would store shards on such a drive."""

LARGE_PAGES: Final = Feature("catalog pages of 16 KiB", 7, ())
"""Older releases could serve such a file, but their `backup` would misread its list of free pages."""

REPLICATION_FALLBACKS: Final = Feature("replicas without encryption or locks", 7, ())
"""The target option `may_drop`, which older releases would ignore. They may drop `Progress.dropped` and `Failure.is_final`."""

FEATURES: Final = (
    REPLICATION_FALLBACKS,
    LARGE_PAGES,
    CATALOG_DRIVES,
    SMALL_CLUSTERS,
    ROOT_KEY_ROTATION,
    REVERSIBLE_STARTS,
    SETUP_FILES,
    Feature("access keys of OIDC users", 6, ("ServiceAccount.oidc",)),
    COMPRESSION,
    PART_CHECKSUMS,
    KEY_RESTORES,
    RATE_LIMITS,
    DRIVE_TOLERANCE,
    ICEBERG_VIEWS,
    TABLE_ROLLBACKS,
    DATA_GOALS,
    FROZEN_CLASSES,
    SHARED_CHARGES,
    PACKED_RECORDS,
    BATCHED_PURGES,
    SNAPSHOTS,
    LINKED_DATA,
    Feature("LDAP users", 3, ("LdapIdentity", "LdapMapping")),
    LDAP_NAMES,
    TWO_LOSSES,
    ETCD_ZONES,
    TARGET_GRANTS,
    REPLICATION_TRACKING,
    OUTBOUND_TARGETS,
    SPREAD_BUCKETS,
    OBJECT_LOCK,
    POINT_IN_TIME_RESTORE,
    LIFECYCLE,
    INVENTORY,
    INVENTORY_MAPS,
    Feature("Iceberg warehouses", 3, ("?iceberg",)),
    Feature("server access logs", 2, ("?logging",)),
    ENCRYPTION,
    Feature(
        "bucket settings in the catalog",
        2,
        ("ApplySettings", "BucketRecord.settings_revision", "BucketRecord.settings_applied"),
    ),
    Feature(
        "merged versions",
        2,
        ("MergeVersion", "ObjectVersion.origin", "CompleteUpload.provenance"),
    ),
    Feature(
        "the change log",
        2,
        (
            *("?change-feed", "BucketSettings.consumers", "BucketSettings.feed", "AdvanceLog"),
            *("PutVersion.actor", "CompleteUpload.actor", "DeleteKey.actor", "DeleteVersion.actor"),
        ),
    ),
    Feature("bucket notifications", 2, ("?notification",)),
    Feature(
        "bucket replication", 2, ("?replication", "BucketSettings.replication", "MarkReplication")
    ),
    Feature("key rotation", 2, ("RewrapKey",)),
    Feature("object attribute updates", 2, ("UpdateAttributes",)),
    Feature("separately stored bucket configurations", 2, ("BucketRecord.configurations",)),
    Feature("static websites", 2, ("?website",)),
    Feature("request payment and acceleration", 2, ("?requestPayment", "?accelerate")),
    Feature("service accounts", 2, ("ServiceAccount",)),
    Feature("disabled groups", 2, ("Entity.is_disabled",)),
)

SUPPORTED_LEVEL: Final = max(feature.level for feature in FEATURES)
"""The highest level that this release can read and write."""


class GatedField(NamedTuple):
    """A field that needs a feature whenever it differs from its default."""

    name: str
    default: object
    feature: Feature


def feature_of(name: str) -> Feature | None:
    return next((feature for feature in FEATURES if name in feature.formats), None)


def gated_fields(kind: type[Struct]) -> tuple[GatedField, ...]:
    """Return the fields of a record or command that belong to a feature, in stored order."""
    defaults = kind.__struct_defaults__
    names = kind.__struct_fields__[len(kind.__struct_fields__) - len(defaults) :]
    return tuple(
        GatedField(name, default, feature)
        for name, default in zip(names, defaults, strict=True)
        if (feature := feature_of(f"{kind.__name__}.{name}"))
    )


def required_feature(value: Struct) -> Feature | None:
    """Return the feature with the highest level that a command or record uses, or None at the base level.

    This covers its type, its fields, and the fields of records that it holds directly, such as `PutVersion.version`.
    """
    read, unused, features = _probes(type(value))
    found = read(value)
    if found == unused:
        return None
    return next(
        f for f, one, default in zip(features, found, unused, strict=True) if one != default
    )


@cache
def _probes(
    kind: type[Struct],
) -> tuple[Callable[[Struct], tuple[object, ...]], tuple[object, ...], tuple[Feature, ...]]:
    """Return one getter for all that can use a feature, its result if nothing does, and the features, highest level first."""
    probes = list(gated_fields(kind))
    if own := feature_of(kind.__name__):
        probes.append(GatedField("__class__", None, own))
    for member in structs.fields(kind):
        if isinstance(member.type, type) and issubclass(member.type, Struct):
            probes += [
                field._replace(name=f"{member.name}.{field.name}")
                for field in gated_fields(member.type)
            ]
    if not probes:
        return lambda _: (), (), ()
    probes.sort(key=lambda probe: -probe.feature.level)
    # `attrgetter` returns a tuple only for two or more names.
    names, unused, features = zip(*probes, probes[-1], strict=True)
    return attrgetter(*names), unused, features
