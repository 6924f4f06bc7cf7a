"""The parts of a node through which a setup file is applied, on root's behalf."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from objstore.cluster.control.store import ControlStore
from objstore.encryption.key_service import KeyService
from objstore.iam.state.directory import Directory
from objstore.model.objects import BucketRecord
from objstore.policy.caller import Caller
from objstore.service.buckets.operations import BucketService
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.pitr.window import RestoreWindows
from objstore.service.ports import Call, Handler
from objstore.service.registry import BucketRegistry
from objstore.service.reports.inventory import InventoryService
from objstore.service.snapshots.schedules import Schedules
from objstore.service.targets.registry import TargetRegistry


@dataclass(frozen=True, kw_only=True)
class StoreServices:
    """The composition root fills it."""

    root: Caller
    call: Callable[[BucketRecord], Call]
    """Returns the context of an S3 request by root."""
    handlers: Mapping[str, Handler]
    control: ControlStore
    directory: Directory
    has_account: Callable[[str], bool]
    """Takes an account ID of 12 digits."""
    registry: BucketRegistry
    keys: KeyService
    buckets: BucketService
    configurations: ConfigurationService
    inventories: InventoryService
    schedules: Schedules
    targets: TargetRegistry
    windows: RestoreWindows
