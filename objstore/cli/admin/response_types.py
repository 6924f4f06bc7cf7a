"""The server's structs for the responses that commands read, and the client. `api` loads them lazily.

A field that is added to a released response needs a default, because commands also work with older servers.
"""
# mypy: implicit-reexport
# ruff: noqa: F401 - the imports are this module's content

from __future__ import annotations

from objstore.admin.access.access_keys import ShownKeys
from objstore.admin.access.ldap import LdapPolicyChanged, LdapPolicyList, LdapTestResult
from objstore.admin.access.shares import Shares, ShownShare
from objstore.admin.buckets.change_feed import Changes
from objstore.admin.buckets.compression import (
    BucketCompression,
    CompressionSavings,
    StoreCompression,
)
from objstore.admin.buckets.lifecycle import LifecyclePreview
from objstore.admin.buckets.reports import AccessLogStatus, InventoryStatus, InventoryStatuses
from objstore.admin.protection.master_keys import MasterKey, MasterKeys
from objstore.admin.protection.restores import DeletedKeys, Restore, RestoreWindowStatus
from objstore.admin.protection.snapshot_schedules import SnapshotSchedule, SnapshotSchedules
from objstore.admin.protection.snapshots import (
    BucketSnapshot,
    BucketSnapshots,
    PinnedCredentials,
    SnapshotDiff,
)
from objstore.admin.replication.imports import ImportList
from objstore.admin.replication.status import DestinationStatus, ReplicationReport
from objstore.admin.replication.targets import Targets, TargetStatus, TargetTest
from objstore.admin.store.capacity import Capacity
from objstore.admin.store.clock import ClockStatus
from objstore.admin.store.drives import RetirePlan
from objstore.admin.store.explain import Explanation
from objstore.admin.store.jobs import Activity, OtherJob
from objstore.admin.store.metrics_history import History
from objstore.admin.store.overview import Cluster
from objstore.admin.store.scrub import (
    ScrubPass,
    ScrubStatus,
    UnrecoverableObject,
    UnrecoverablePage,
)
from objstore.admin.store.setup import ExportedSetup, SetupResult
from objstore.admin.traffic.load import Load, SubjectLoad
from objstore.admin.traffic.rate_limits import RateLimits, SubjectLimit
from objstore.bucket_replication.verify import VerificationStep
from objstore.cli.admin.client import AdminClient as Client
from objstore.console.object_search import Found
from objstore.health.fault_tolerance import TolerancePlan
from objstore.health.report import HealthReport
from objstore.iceberg.admin import WarehouseRemoved, Warehouses, WarehouseStatus
from objstore.iceberg.rollback import TableRollback
from objstore.model.reports.fault_tolerance import FaultTolerance
from objstore.observability.rejections import Rejections
from objstore.service.buckets.policy_warnings import PolicyWarnings
from objstore.service.pitr.records import Phase


class AnyRestore(Restore, frozen=True, kw_only=True):
    """A restore of any release. These fields came later, and the OpenAPI document of 0.2.0 requires them."""

    snapshot: str | None = None
    undo_snapshot: str | None = None
    allow_data_loss: bool = False
    phase: Phase = Phase.COPY
