"""The server's structs for the responses that commands read, and the client. `api` loads them lazily.

A field that is added to a released response needs a default, because commands also work with older servers.
"""
# mypy: implicit-reexport
# ruff: noqa: F401 - the imports are this module's content

from __future__ import annotations

from objstore.admin.activity import Activity, OtherJob
from objstore.admin.bucket_replication import DestinationStatus, ReplicationReport
from objstore.admin.capacity import Capacity
from objstore.admin.changes import Changes
from objstore.admin.clock import ClockStatus
from objstore.admin.compression import BucketCompression, CompressionSavings, StoreCompression
from objstore.admin.drives import RetirePlan
from objstore.admin.explain import Explanation
from objstore.admin.history import History
from objstore.admin.imports import ImportList
from objstore.admin.ldap import LdapPolicyChanged, LdapPolicyList, LdapTestResult
from objstore.admin.lifecycle import LifecyclePreview
from objstore.admin.load import Load, SubjectLoad
from objstore.admin.master_keys import MasterKey, MasterKeys
from objstore.admin.rate_limits import RateLimits, SubjectLimit
from objstore.admin.reports import AccessLogStatus, InventoryStatus, InventoryStatuses
from objstore.admin.restores import DeletedKeys, Restore, RestoreWindowStatus
from objstore.admin.scrub import ScrubPass, ScrubStatus, UnrecoverableObject, UnrecoverablePage
from objstore.admin.setup import ExportedSetup, SetupResult
from objstore.admin.shares import Shares, ShownShare
from objstore.admin.snapshot_schedules import SnapshotSchedule, SnapshotSchedules
from objstore.admin.snapshots import (
    BucketSnapshot,
    BucketSnapshots,
    PinnedCredentials,
    SnapshotDiff,
)
from objstore.admin.store import Cluster
from objstore.admin.targets import Targets, TargetStatus, TargetTest
from objstore.bucket_replication.verify import VerificationStep
from objstore.cli.admin.client import AdminClient as Client
from objstore.console.object_search import Found
from objstore.iceberg.admin import WarehouseRemoved, Warehouses, WarehouseStatus
from objstore.iceberg.rollback import TableRollback
from objstore.membership.health.fault_tolerance import TolerancePlan
from objstore.membership.health.report import HealthReport
from objstore.model.fault_tolerance import FaultTolerance
from objstore.observability.rejections import Rejections
from objstore.service.pitr.records import Phase
from objstore.service.policy_warnings import PolicyWarnings


class AnyRestore(Restore, frozen=True, kw_only=True):
    """A restore of any release. These fields came later, and the OpenAPI document of 0.2.0 requires them."""

    snapshot: str | None = None
    undo_snapshot: str | None = None
    allow_data_loss: bool = False
    phase: Phase = Phase.COPY
