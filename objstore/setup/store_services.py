"""The services of a node through which a setup file reads and changes the store, on root's behalf."""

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
    """Everything that the setup package needs from a running node. `objstore.server.setup` assembles it."""

    root: Caller
    root_call: Callable[[BucketRecord], Call]
    """Returns the context of an S3 request that root makes on a bucket."""
    handlers: Mapping[str, Handler]
    """The handlers of S3 operations, by name."""
    control: ControlStore
    directory: Directory
    """The IAM directory."""
    has_account: Callable[[str], bool]
    """Returns whether the store has the account with this ID of 12 digits."""
    registry: BucketRegistry
    keys: KeyService
    """The master keys for server-side encryption."""
    buckets: BucketService
    configurations: ConfigurationService
    inventories: InventoryService
    schedules: Schedules
    targets: TargetRegistry
    windows: RestoreWindows
