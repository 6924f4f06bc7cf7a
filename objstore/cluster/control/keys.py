"""The table of all control store keys. A name that ends in `/`, `-` or `.` is a prefix. `docs/formats/` describes the values.

`in_backup` says whether the backup of a cluster includes the items. That backup is restored as a new store on other drives, so it
omits what describes the old nodes and drives. A standalone backup and `cluster control-store save` include every item.
"""

from __future__ import annotations

from typing import Final

IN_BACKUP: Final[dict[str, bool]] = {}
"""By declared key or prefix."""


def declaration_of(key: str) -> str:
    """Return the declared key or prefix that covers a key, or "" if there is none."""
    prefixes = (name for name in IN_BACKUP if name[-1] in "/-." and key.startswith(name))
    return key if key in IN_BACKUP else next(prefixes, "")


def _key(name: str, *, in_backup: bool) -> str:
    IN_BACKUP[name] = in_backup
    return name


# Buckets, identities and settings
BUCKETS: Final = _key("buckets/", in_backup=True)
CONFIGURATIONS: Final = _key("bucket-configurations/", in_backup=True)
VERSIONING_CHANGES: Final = _key("versioning-changes/", in_backup=True)
INVENTORIES: Final = _key("inventories/", in_backup=True)
TARGETS: Final = _key("targets/", in_backup=True)
IAM: Final = _key("iam/", in_backup=True)
MASTER_KEYS: Final = _key("master-keys/", in_backup=True)
SHARE_COUNTERS: Final = _key("shares/fetched/", in_backup=True)
ENDED_SESSIONS: Final = _key("console/ended/", in_backup=True)
USAGE_HISTORY: Final = _key("console/growth/", in_backup=True)
SETUP_KEY: Final = _key("setup/last-run", in_backup=True)
SETUP_MARKS: Final = _key("setup/marks/", in_backup=True)
SETUP_SET_ASIDE: Final = _key("setup/set-aside/", in_backup=True)
SETUP_STARTS: Final = _key("setup/starts/", in_backup=False)
SETUP_LOCK_KEY: Final = _key("setup/lock", in_backup=False)
COMPRESSION_KEY: Final = _key("compression", in_backup=True)
STRIP_SLASHES_KEY: Final = _key("server/strip-leading-slashes", in_backup=True)
"""While it exists, `strip_leading_slashes` is on by default. An in-place import from MinIO writes it."""
LEVEL_KEY: Final = _key("level", in_backup=True)
DRIVE_TOLERANCE_KEY: Final = _key("drive-tolerance", in_backup=True)

# Root keys. A backup has them as files.
ROOT_KEYS_KEY: Final = _key("keys/root", in_backup=False)
ROTATED_ROOT_KEYS: Final = _key("keys/root.", in_backup=False)
FINGERPRINT_KEY: Final = _key("keys/store-fingerprint", in_backup=False)

# Jobs. A backup reads them after the catalog, so a resumed job would skip work. `restore` cancels `RUNNING_RESTORES`.
RUNNING_RESTORES: Final = _key("jobs/restore/", in_backup=True)
COMPRESS_RUNS: Final = _key("jobs/compress/", in_backup=False)
REWRAP_KEY: Final = _key("jobs/rewrap", in_backup=False)
PAUSED_KEY: Final = _key("jobs/paused", in_backup=False)
LAST_BACKUP_KEY: Final = _key("jobs/last-backup", in_backup=False)
FAILED_BACKUP_KEY: Final = _key("jobs/failed-backup", in_backup=False)
SWEEP_KEY: Final = _key("jobs/sweep", in_backup=False)
REBUILD_MARKS: Final = _key("rebuild/", in_backup=False)
HEAL_CHECKPOINTS: Final = _key("jobs/healing/", in_backup=False)
REBALANCES: Final = _key("jobs/move-", in_backup=False)
LATE_WRITES_KEY: Final = _key("jobs/late-writes", in_backup=False)
THROTTLE_KEY: Final = _key("data/pace", in_backup=False)
IMPORTS: Final = _key("imports/", in_backup=False)
SCRUB_KEY: Final = _key("scrub/state", in_backup=False)
SUPERSEDED: Final = _key("scrub/superseded/", in_backup=True)
UNRECOVERABLE: Final = _key("scrub/unrecoverable/", in_backup=False)
LOST_DATA: Final = _key("scrub/lost/", in_backup=False)
LINK_GUARD_KEY: Final = _key("scrub/links", in_backup=False)

# Nodes and drives
NODES: Final = _key("nodes/", in_backup=False)
ABSENT_NODES: Final = _key("absences/nodes/", in_backup=False)
LEASES: Final = _key("leases/", in_backup=False)
CLOCKS: Final = _key("clock/", in_backup=False)
AUTO_ENCRYPTION: Final = _key("auto-encryption/", in_backup=False)
METRICS_HISTORY: Final = _key("console/history/", in_backup=False)
SETTINGS_KEY: Final = _key("server/settings", in_backup=False)
MINIO_IMPORT_KEY: Final = _key("server/minio-import", in_backup=False)
DRIVES: Final = _key("drives/", in_backup=False)
RUNS: Final = _key("runs", in_backup=False)
ABSENT_DRIVES: Final = _key("absences/drives/", in_backup=False)
DRIVE_MARKS: Final = _key("drive-marks/", in_backup=False)
DRIVE_TWINS: Final = _key("drive-twins/", in_backup=False)
CAPACITIES: Final = _key("capacities/", in_backup=False)

# Placement
TOLERANCE_KEY: Final = _key("tolerance", in_backup=False)
INITIAL_GOAL_KEY: Final = _key("data/founding", in_backup=False)
DATA_RINGS: Final = _key("rings/data/", in_backup=False)
SHRUNK_KEY: Final = _key("data/shrunk-to", in_backup=False)
BALANCED_RING: Final = _key("data/in-place", in_backup=False)
METADATA_RINGS: Final = _key("rings/metadata/", in_backup=False)
LEADERS_KEY: Final = _key("metadata/leaders", in_backup=False)
FOUNDED: Final = _key("metadata/founded", in_backup=False)
FOUNDERS: Final = _key("metadata/founders/", in_backup=False)
STORES: Final = _key("metadata/stores/", in_backup=False)

# The cluster and the control store itself
CLUSTER_KEY: Final = _key("cluster/id", in_backup=False)
BEGUN_KEY: Final = _key("cluster/begun", in_backup=False)
NEW_CLUSTER_KEY: Final = _key("cluster/never-upgraded", in_backup=False)
COORDINATOR_KEY: Final = _key("steward", in_backup=False)
PROBE_KEY: Final = _key("steward-probe", in_backup=False)
HEALTH_PROBE_KEY: Final = _key("probe", in_backup=False)
"""The two probes are never stored. Requests for them test the connection to etcd."""
LINEAGE: Final = _key("cluster/lineage/", in_backup=False)
RECOVERIES_KEY: Final = _key("cluster/recoveries", in_backup=False)
RESTORED_KEY: Final = _key("cluster/restored", in_backup=False)
PENDING_KEY: Final = _key("recovery/pending", in_backup=False)
EMPTIED_KEY: Final = _key("recovery/emptied", in_backup=False)
"""The time of the last recovery that restarted partitions empty, and their number, as a JSON array."""
EXPELLED: Final = _key("expelled/", in_backup=False)
TERM_KEY: Final = _key("control/term", in_backup=False)
"""Key of the Raft-style term, which every server start increments. The newest replica has the highest (term, revision)."""
MEMBERS_KEY: Final = _key("control/members", in_backup=False)
"""Key of the list of replicas that count toward the quorum."""
