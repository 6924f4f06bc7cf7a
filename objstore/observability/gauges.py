"""The present values that a node shows: one list for every way to run it, so that a dashboard never misses a name.

Who knows a value registers how to read it (`Metrics.show`). Where nobody does, because there are no replicas say, it is 0; one
with a label has no lines then.
"""

from __future__ import annotations

from typing import Final, NamedTuple

__all__ = ["GAUGES", "Gauge"]


class Gauge(NamedTuple):
    """A value that is read when somebody asks."""

    meaning: str
    label: str = ""
    """Empty for one value."""


GAUGES: Final = {
    "objstore_requests_recognised": Gauge("Requests answered the short way, since the start."),
    "objstore_commit_queue_commands": Gauge("Commands that wait for, or are in, a commit."),
    "objstore_catalogue_wal_bytes": Gauge(
        "Write-ahead logs of the catalogue after the last commit."
    ),
    **{
        f"objstore_metadata_replicas_{state}": Gauge(
            f"Replicas of metadata partitions in the state {state}."
        )
        for state in ("leader", "follower", "learner", "offline", "unreadable")
    },
    "objstore_metadata_leaders": Gauge(
        "Metadata partitions that each drive in service leads.", "drive"
    ),
    "objstore_metadata_partitions_to_align": Gauge(
        "Metadata partitions whose replicas are not yet where the ring wants them."
    ),
    "objstore_metadata_snapshot_rows": Gauge(
        "Rows copied to replicas that were behind, since the start."
    ),
    "objstore_sweep_ended_seconds": Gauge(
        "Unix time at which the last complete sweep ended; 0 before the first."
    ),
    "objstore_sweep_scanned_files": Gauge(
        "Shard files that the sweep that runs, or the last one, has looked at."
    ),
    "objstore_sweep_trashed_bytes": Gauge(
        "Unreferenced bytes that sweeps moved to the trash since the start."
    ),
    "objstore_data_in_place": Gauge(
        "1 where all data is kept as new data is; 0 while data from before a change of the directories is written anew."
    ),
    "objstore_data_moved_bytes": Gauge("Bytes of objects that were written anew, since the start."),
    "objstore_restart_wanted": Gauge(
        "1 where an upgrade replaced the program: processes that end are not started again."
    ),
    "objstore_certificate_expires_seconds": Gauge(
        "Unix time at which the certificate that is served expires; 0 without TLS."
    ),
    "objstore_drive_up": Gauge("1 where the drive is in service.", "drive"),
    "objstore_drive_size_bytes": Gauge("Size of the filesystem that a drive is in.", "drive"),
    "objstore_drive_free_bytes": Gauge("Room that is free, with the reserve.", "drive"),
    "objstore_drive_reserve_bytes": Gauge(
        "Room that is kept for deletes, the catalogue and repairs.", "drive"
    ),
    "objstore_drive_errors": Gauge(
        "What went wrong on a drive since it was opened: failed calls, and damaged shards.", "drive"
    ),
    "objstore_drive_free_inodes": Gauge(
        "Files that can still be made; 0 where there is no limit.", "drive"
    ),
}
