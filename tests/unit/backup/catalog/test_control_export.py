"""The control store items that the backup of a cluster includes."""

from __future__ import annotations

from objstore.backup.catalog.control_export import ControlExport


def test_a_backup_keeps_user_data_and_unfinished_bucket_changes_but_not_the_layout():
    kept = [
        *(
            "iam/a/user/b",
            "master-keys/seal",
            "targets/a",
            "inventories/00/a",
            "shares/fetched/a/b",
        ),
        *("console/ended/a", "console/growth/day/1", "scrub/superseded/a", "compression"),
        *("server/strip-leading-slashes", "level", "drive-tolerance"),
        *("jobs/restore/1", "versioning-changes/00"),
    ]
    omitted = [
        "nodes/a",
        "cluster/id",
        "keys/root",
        "jobs/sweep",
        "bucket-configurations/00/a/1",
        "new",
    ]
    export = ControlExport("cluster", dict.fromkeys(kept + omitted, b""), {})
    assert list(export.user_items(())) == kept
