"""The statements and jobs that the test of step costs does not hold to its rule, each with the reason."""

from __future__ import annotations

_BUCKETS = "It reads one short row for each bucket partition, whatever the number of objects."
_RESULTS = "A partition keeps only the results of its last 20 seconds."
_TRIGGER = "A trigger counts toward the statement that fires it."
_DAMAGED = (
    "It scans a queue or a bucket partition, but only to delete a version or a part whose record is damaged. "
    "The record was the only link to those rows, and older releases must arrive at the same rows."
)
_CHECK = "Only `check`, `backup` and `restore` use it. They read the whole store in a process of their own."

MAY_GROW = {
    "FROM shards WHERE ?1 IN (x'', bucket_id) GROUP BY partition": _BUCKETS,
    "part_bytes FROM shards WHERE partition=? ORDER BY bucket_id": _BUCKETS,
    "number, bucket_id, versions + delete_markers FROM shards": _BUCKETS,
    "INSERT INTO temp.watched": _BUCKETS,
    "DELETE FROM replica_log WHERE partition=? AND entry>=?": "A file retains at most 1 GiB of log.",
    "AS counted FROM shards s": "The scrub compares the usage counters only in files of up to 256 MiB.",
    "FROM shards WHERE partition=? AND bucket_id>=?": "It stops at the partition's next bucket, after 256 rows on average.",
    'DELETE FROM results WHERE partition=? AND "index"<=?': _RESULTS,
    'FROM results WHERE partition=? ORDER BY "index"': _RESULTS,
    "FROM results t ": _RESULTS,
}
"""By a part of the statement's text."""

NOT_RUN = {
    "backup.": _CHECK,
    "metadata.replicas.inspection.replay.": _CHECK,
    "integrity.database_check.": _CHECK,
    "node_management.recovery.catalog_copies.": "Only `cluster recover` runs it. It copies a whole partition into a closed file.",
    "metadata.replicas.inspection.unapplied.": _CHECK,
    "metadata.sqlite.extent_owners.": _CHECK,
    "metadata.sqlite.row_scan.": _CHECK,
    "metadata.sqlite.statements.COMPLETED_OF_SIZE": _DAMAGED,
    "metadata.sqlite.statements.SELECT_OF_SIZE": _DAMAGED,
    "metadata.sqlite.statements.REMOVE_REPAIR_OF_": _DAMAGED,
    "metadata.sqlite.statements.SELECT_BUCKET_UPLOADS": "From feature level 4, `PurgeShard` aborts the uploads in batches.",
    "metadata.sqlite.reference_scan_by_page._BUCKET": "It reads the rows of bucket partitions.",
    "metadata.sqlite.read_ahead._ROWS": "It reads the row of one bucket partition.",
    "metadata.sqlite.read_ahead._INLINE": "It reads 24 rows by their primary key.",
    "metadata.sqlite.partition_rows._INLINE": "It reads one row by its primary key.",
    "metadata.sqlite.final_damage.": "It reads the schema.",
    "metadata.sqlite.packed_records.triggers": _TRIGGER,
    "metadata.sqlite.row_changes._triggers": _TRIGGER,
    "drive_management.write_fence.": "It reads one row for each partition.",
    "integrity.scrub.rows.detach_inline": "It updates one damaged row by its primary key.",
    "integrity.scrub.rows.write_row": "It updates one damaged row by its primary key.",
}
"""By the start of the name of a constant or a function."""

JOBS_WITHOUT_ROWS = {
    **dict.fromkeys(
        (
            "drive-gauges",
            "drive-capacity",
            "space-meter",
            "home-watch",
            "trash-purger",
            "sweep-cleanup",
            "bucket_directories",
        ),
        "It works on the drives.",
    ),
    **dict.fromkeys(
        (
            "data-ring",
            "etcd-zones",
            "absence-watch",
            "drive-inventory",
            "drive-mark-out",
            "import-gauges",
            "share-counters",
            "clock-guard",
            "metrics-history",
        ),
        "It works on the control store.",
    ),
    "backup-monitor": "It reads one record.",
    "scrub-status": "It reads a page of findings from the control store, and looks each one up with queries that are measured.",
    **dict.fromkeys(("key-monitor", "ldap-refresh"), "It asks an external service."),
    **dict.fromkeys(
        ("bucket-recovery", "restored-buckets"),
        "It finds its work in the control store, and submits only commands that are measured.",
    ),
}
