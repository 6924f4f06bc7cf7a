"""Cluster feature level, which allows mixed releases during a rolling upgrade.

Each node records the highest level that its release supports. The cluster's level rises when a client first uses a feature that
needs a higher one (`objstore.model.features`), and only if all nodes support that level. Until then any node can be downgraded.
The level never falls, and a release refuses to start if the level is higher than it supports.

The command `objstore-node cluster finalize` also raises the level. An optional feature, such as a linked copy, raises it on
first use only if no older release has ever run the store. Such a store has nothing to roll back to.

Raising the level is a compare-and-set on the control store item that holds it. A node also rewrites that item after it records a
different supported level. So if a node on an older release starts during a raise, either the compare-and-set fails and the retry
sees that node, or the node sees the new level and stops.
"""

from __future__ import annotations

from typing import Final

import msgspec
import structlog

from objstore.cluster.control.keys import LEVEL_KEY, NEW_CLUSTER_KEY
from objstore.cluster.control.store import CLUSTER_KEY, ControlStore, Item
from objstore.cluster.nodes import REMOVED, list_nodes, record_node
from objstore.model.errors import InvalidArgument, UpgradeIncomplete
from objstore.model.features import BASE_LEVEL, SUPPORTED_LEVEL, Feature, required_feature
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = [
    "FEATURE_LEVEL",
    "FINALIZE",
    "LEVEL_KEY",
    "NEW_CLUSTER_KEY",
    "FeatureGate",
    "Finalized",
    "LevelStatus",
    "OutdatedNode",
    "check_level",
    "join_level",
    "mark_new_store",
    "mirrored_level",
    "register_feature_level",
]


_log = structlog.get_logger("objstore.cluster")


class OutdatedNode(msgspec.Struct, frozen=True):
    """A node whose release, as of its last start, does not support a given feature level."""

    node_id: NodeId
    address: str
    level: int
    is_removed: bool
    """Whether an operator has removed the node. If so, it does not prevent raising the feature level."""


class LevelStatus(msgspec.Struct, frozen=True):
    """The cluster's feature level, the highest level that the responding node supports, and the nodes that support less."""

    level: int
    supported: int
    outdated: tuple[OutdatedNode, ...]


class Finalized(msgspec.Struct, frozen=True):
    """The result of the `cluster finalize` command, which ends an upgrade: the new and the previous cluster feature level."""

    level: int
    previous: int


FEATURE_LEVEL: Final = Method[None, LevelStatus]("cluster.feature_level", 10.0)
FINALIZE: Final = Method[None, Finalized]("cluster.finalize", 30.0)


def check_level(item: Item | None) -> None:
    """Raise `StartupError` if the feature level in this control store item is higher than this release supports."""
    level = _level_in(item)
    if level > SUPPORTED_LEVEL:
        raise StartupError(
            f"a newer version of objstore has changed the store: its feature level is {level}, "
            f"and this version supports levels up to {SUPPORTED_LEVEL}",
            next_step="use the newer version",
        )


async def mirrored_level(control: ControlStore) -> int:
    """Return the feature level from the node's local copy of etcd. Uses `control.list`, since `control.get` may contact etcd."""
    return _level_in(next((i for i in await control.list(LEVEL_KEY) if i.key == LEVEL_KEY), None))


async def mark_new_store(control: ControlStore) -> None:
    """Mark a new standalone store as never upgraded (`NEW_CLUSTER_KEY`). A cluster gets this mark at its bootstrap instead."""
    if await control.get(CLUSTER_KEY) is None:
        await control.put(NEW_CLUSTER_KEY, b"")


async def join_level(control: ControlStore, node_id: NodeId) -> None:
    """Record at startup which feature level this node supports. Raises `StartupError` if the cluster's level is higher."""
    known = (await list_nodes(control)).get(node_id)
    is_changed = known is None or known.level != SUPPORTED_LEVEL
    if is_changed:
        if known is not None and known.level and await control.get(NEW_CLUSTER_KEY) is not None:
            await control.delete(NEW_CLUSTER_KEY)
        await record_node(
            control, node_id, lambda record: msgspec.structs.replace(record, level=SUPPORTED_LEVEL)
        )
    while True:
        item = await control.get(LEVEL_KEY)
        check_level(item)
        if (item is not None and not is_changed) or await _swap(control, item, _level_in(item)):
            return


class FeatureGate:
    """Checks that all nodes support a feature before a write uses it, and increases the cluster feature level on first use.

    Any code with a `ControlStore` can create a gate. In a cluster, the gate reads the node's local copy of etcd, which can lag.
    That is safe, because a stale level only makes the gate attempt a compare-and-set, which reveals the current level.
    """

    def __init__(self, control: ControlStore) -> None:
        self._control = control
        self.known_level = BASE_LEVEL
        """A feature level that the cluster is known to have reached. Levels never fall, so features up to it need no check."""

    async def level(self) -> int:
        """Return the cluster's current feature level."""
        return _level_in(await self._control.get(LEVEL_KEY))

    async def is_enabled(self, value: msgspec.Struct) -> bool:
        """Return whether the cluster's feature level is already high enough to write this catalog command or record."""
        feature = required_feature(value)
        return feature is None or feature.level <= await self.level()

    async def admit(self, value: msgspec.Struct) -> None:
        """Increase the cluster's feature level if this catalog command or record uses a feature that needs a higher one.

        Raises `UpgradeIncomplete` if a node's release is too old for that level.
        """
        feature = required_feature(value)
        if feature is not None:
            await self.require(feature)

    async def require(self, feature: Feature) -> None:
        """Increase the cluster feature level if it is too low for `feature`. Raises `UpgradeIncomplete` if a node is too old."""
        if feature.level <= self.known_level:
            return
        if blocking := await self._raise_to(feature.level, feature.name):
            raise UpgradeIncomplete(
                f"This request uses {feature.name}, which needs cluster feature level {feature.level}. "
                f"These nodes run an older version: {', '.join(node.node_id for node in blocking)}. "
                "Finish the upgrade, or remove the nodes that will not return."
            )
        self.known_level = max(self.known_level, feature.level)

    async def is_available(self, feature: Feature) -> bool:
        """Return whether the cluster's feature level allows an optional feature.

        If no older release has ever run this cluster, this first raises the level to what the feature needs. That is safe because
        such a cluster has no release to downgrade to.
        """
        if await self.level() < feature.level and await self._is_new_cluster(feature.level):
            await self._raise_to(feature.level, feature.name, only_if_new=True)
        return await self.level() >= feature.level

    async def could_be_available(self, feature: Feature) -> bool:
        """Predict `is_available`, without raising the level."""
        return await self.level() >= feature.level or await self._is_new_cluster(feature.level)

    async def is_supported(self, feature: Feature) -> bool:
        """Predict whether `require` would succeed."""
        outdated = await self._outdated(await self.level(), feature.level)
        return all(node.is_removed for node in outdated)

    async def finalize(self) -> Finalized:
        """Increase the feature level to the highest that this release supports. Raises `InvalidArgument` if a node is too old."""
        previous = await self.level()
        if blocking := await self._raise_to(SUPPORTED_LEVEL, "cluster finalize"):
            names = ", ".join(node.address or node.node_id for node in blocking)
            raise InvalidArgument(
                f"these nodes run an older version: {names}; "
                "upgrade them, or remove those that will not return"
            )
        return Finalized(max(previous, SUPPORTED_LEVEL), previous)

    async def _raise_to(
        self, target: int, cause: str, *, only_if_new: bool = False
    ) -> list[OutdatedNode]:
        """Increase the cluster's feature level to `target` if it is lower. Return any outdated nodes that prevent this."""
        is_current = False
        while True:
            item = await self._control.get(LEVEL_KEY)
            level = _level_in(item)
            if level >= target:
                return []
            blocking = [node for node in await self._outdated(level, target) if not node.is_removed]
            if blocking or (only_if_new and not await self._is_new_cluster(target)):
                return blocking
            if not is_current:
                # Any write brings the local mirror up to date, so the next pass checks current node records.
                await _swap(self._control, item, level)
                is_current = True
            elif await _swap(self._control, item, target):
                _log.info(
                    "feature_level_raised",
                    feature_level=target,
                    feature=cause,
                    effect="releases without this level can no longer open the store",
                )
                return []

    async def _is_new_cluster(self, target: int) -> bool:
        """Return whether no older release has ever run this cluster.

        The key `NEW_CLUSTER_KEY` marks such a cluster. An upgraded node deletes that key before it writes its new feature level
        to its node record. So this method reads the node records before the key, or else it could miss a concurrent upgrade.
        """
        nodes = (await list_nodes(self._control)).values()
        has_older_node = any(0 < node.level < target for node in nodes)
        return not has_older_node and await self._control.get(NEW_CLUSTER_KEY) is not None

    async def status(self) -> LevelStatus:
        """Return the cluster's feature level and the nodes that run older releases, for `cluster status`."""
        level = await self.level()
        return LevelStatus(level, SUPPORTED_LEVEL, await self._outdated(level, SUPPORTED_LEVEL))

    async def _outdated(self, level: int, target: int) -> tuple[OutdatedNode, ...]:
        """Return the nodes that do not support the feature level `target`, whether they are online or not.

        Nodes below the cluster's current `level` are left out, unless an operator has removed them. They were rejected at startup
        or are starting for the first time, so they must still pass the level check before they serve. A standalone store always
        gets an empty result, even if it has records of other nodes.
        """
        if await self._control.get(CLUSTER_KEY) is None:
            return ()
        return tuple(
            OutdatedNode(node.node_id, node.address, node.level, node.out == REMOVED)
            for node in (await list_nodes(self._control)).values()
            if node.level < target and (node.level >= level or node.out == REMOVED)
        )


def register_feature_level(router: Router, control: ControlStore) -> None:
    router.register(FEATURE_LEVEL, lambda _: FeatureGate(control).status())
    router.register(FINALIZE, lambda _: FeatureGate(control).finalize())


def _level_in(item: Item | None) -> int:
    return BASE_LEVEL if item is None else max(BASE_LEVEL, int(item.value))


async def _swap(control: ControlStore, item: Item | None, level: int) -> bool:
    revision = 0 if item is None else item.revision
    return await control.put(LEVEL_KEY, b"%d" % level, expected_revision=revision) is not None
