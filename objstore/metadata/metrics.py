"""Metrics of the catalog. Replicated and unreplicated catalogs export the same names; the latter report zero replicas."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from objstore.metadata.replicas.hosting.statistics import STATES, ReplicaStatistics
from objstore.observability.catalog_stats import CatalogStats
from objstore.observability.metrics import Gauge, Metrics

__all__ = ["register_catalog_metrics"]


def register_catalog_metrics(
    metrics: Metrics,
    writers: Callable[[], Iterable[CatalogStats]],
    replicas: Callable[[], ReplicaStatistics],
) -> None:
    def count(state: str) -> int:
        return replicas().states[state]

    metrics.count_stores(writers)
    metrics.add(
        Gauge(
            "objstore_commit_queue_commands",
            "Commands that are waiting for a commit or are part of one.",
            lambda: sum(stats.queue_depth for stats in writers()),
        ),
        Gauge(
            "objstore_catalogue_wal_bytes",
            "Size of the catalog's write-ahead logs after the last commit.",
            lambda: sum(stats.wal_bytes for stats in writers()),
        ),
        *(
            Gauge(
                f"objstore_metadata_replicas_{state}",
                f"Replicas of metadata partitions in the state {state}.",
                partial(count, state),
            )
            for state in STATES
        ),
        Gauge(
            "objstore_metadata_leaders",
            "Metadata partitions led by each drive in service.",
            lambda: {str(drive): led for drive, led in replicas().leads.items()},
            label="drive",
        ),
        Gauge(
            "objstore_metadata_partitions_writable",
            "Metadata partitions that this node leads with a quorum of replicas in service.",
            lambda: replicas().writable,
        ),
        Gauge(
            "objstore_metadata_partitions_to_align",
            "Metadata partitions whose replicas do not match the ring yet.",
            lambda: replicas().unaligned,
        ),
        Gauge(
            "objstore_metadata_snapshot_rows",
            "Rows copied to lagging replicas since the start.",
            lambda: replicas().image_rows,
        ),
        Gauge(
            "objstore_metadata_copies_stuck",
            "Copies of metadata partitions from this node that repeat or make no progress.",
            lambda: len(replicas().copy_problems),
        ),
    )
