"""The RPC client through which `objstore-node backup` reads a cluster. It connects to all nodes without joining the cluster."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import chain
from typing import Final

from objstore import __version__
from objstore.backup.catalog.cluster_spool import Spool
from objstore.backup.catalog.control_export import ControlExport
from objstore.backup.creating.cluster import Reading
from objstore.backup.creating.one_copy import ALL_PARTITIONS
from objstore.cluster.control.store import Item
from objstore.cluster.feature_level import LEVEL_KEY, check_level
from objstore.cluster.peers.credentials import credentials_of
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.local_node import LocalNode
from objstore.cluster.peers.peer import Peer
from objstore.cluster.peers.peers import VIEWS, Peers
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.root_keys import root_key_files
from objstore.drive_management.last_backup import bounded
from objstore.drive_management.remote_drives import ClusterDrives
from objstore.etcd.recovery.backup_file import SavedControl, decode_saved
from objstore.etcd.recovery.rebuild import fetch_saved
from objstore.health.backups import RECORD_BACKUP, RECORD_RESULT
from objstore.metadata.cluster_catalog.backup_export import (
    CUT,
    EXPORT_PARTITION,
    HOLD,
    LED,
    RELEASE,
    ExportRequest,
)
from objstore.model.errors import CorruptRecord, ObjstoreError
from objstore.model.names import PartitionId
from objstore.model.reports.backup_result import BackupResult
from objstore.model.startup import StartupError
from objstore.node_management.joining.shared_root_keys import unseal_root_keys
from objstore.operating_system.clock import SystemClock
from objstore.rpc.router import is_unknown_method
from objstore.runtime.tasks import background, gather

__all__ = ["RemoteCluster"]

ATTEMPTS: Final = 120
"""How many times a step is tried, with `RETRY_S` in between, while no node can serve it."""
CUTS_MAX: Final = 20
"""How many cuts may fail before the partitions are read one by one."""
RETRY_S: Final = 0.5
_ETCD_ATTEMPTS: Final = 5
"""How many times a backup retries reading etcd while both etcd and some nodes are unreachable.

The retries give etcd time to elect a leader. After them, the backup uses a node's local mirror of etcd, which may be stale.
"""
_FIRST_CONTACT_S: Final = 3.0
_UNAVAILABLE_STEP: Final = "run `objstore-node cluster status`, start or upgrade the nodes that it lists, and back up again"


class RemoteCluster:
    """An RPC client that reads a running cluster's control store, catalog and drives for a backup (a `ClusterNodes`)."""

    def __init__(self, addresses: Sequence[str], secrets: Sequence[ClusterSecret]) -> None:
        self.address = addresses[0]
        self._secrets = secrets
        self._stack = AsyncExitStack()
        self._peers = self._peers_at(addresses)

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[None]:
        async with self._stack:
            await self._dial()
            yield

    async def record_backup(self, result: BackupResult) -> None:
        """Connect again, and tell any node the result of a backup. Raises `StartupError`.

        If only nodes of release 0.5.0 take it, they record the time of a complete backup, and nothing about another one.
        """
        self._peers = self._peers_at([peer.address for peer in self._peers.others])
        errors: dict[str, ObjstoreError] = {}
        async with self.connect():
            peers = self._reachable()
            for peer in peers:
                try:
                    return await RECORD_RESULT.call(peer, bounded(result))
                except ObjstoreError as error:
                    errors[peer.address] = error
            if result.outcome == "complete":
                for peer in [one for one in peers if is_unknown_method(errors[one.address])]:
                    try:
                        return await RECORD_BACKUP.call(peer, None)
                    except ObjstoreError as error:
                        errors[peer.address] = error
            raise self._unavailable("no node can write to etcd", errors)

    async def control(self) -> ControlExport:
        saved, warning = await self._export()
        content = saved.content
        if LEVEL_KEY in content:
            check_level(Item(LEVEL_KEY, content[LEVEL_KEY], 0))
        keys = root_key_files(unseal_root_keys(content, self._secrets))
        files = {name: text.encode() for name, text in keys.items()}
        return ControlExport(saved.cluster, content, files, [warning] if warning else [])

    async def read_catalog(self, spool: Spool, partitions: Collection[PartitionId]) -> Reading:
        """Read the catalog into `spool`, if possible as one cut, and return how it was read. Raises `StartupError`."""
        failures = 0
        for _ in range(ATTEMPTS):
            led, errors = await LED.broadcast(self._reachable(), None)
            if missing := set(ALL_PARTITIONS).difference(*led.values()):
                if await self._has_old_node(errors):
                    return await self._read_each(spool, partitions, Reading.OLD_NODES)
            elif await self._read_cut([peer for peer in led if led[peer]], spool):
                return Reading.CUT
            else:
                failures += 1
                if failures == CUTS_MAX:
                    break
            await self._pause()
        if not failures:
            what = f"no node serves partition {min(missing)} of the catalog"
            raise self._unavailable(what, {peer.address: error for peer, error in errors.items()})
        return await self._read_each(spool, partitions, Reading.NO_CUT)

    async def _has_old_node(self, errors: Mapping[Peer, ObjstoreError]) -> bool:
        """Return whether a node can export partitions, but not take a cut. One that is still starting can do neither."""
        for peer in (peer for peer, error in errors.items() if is_unknown_method(error)):
            try:
                request = ExportRequest(PartitionId(0), "invalid")
                await EXPORT_PARTITION.call(peer, request, framed_bytes_max=0)
            except ObjstoreError as error:
                # A node that has started in between knows both now.
                again = (await LED.broadcast([peer], None)).errors.values()
                if not is_unknown_method(error) and any(map(is_unknown_method, again)):
                    return True
        return False

    async def _read_cut(self, leaders: Sequence[Peer], spool: Spool) -> bool:
        """Take a cut of the catalog, and read all its files at once. Return whether that worked."""
        cut = os.urandom(8).hex()
        is_read = False
        spool.discard(*ALL_PARTITIONS)
        try:
            held = (await HOLD.broadcast(leaders, cut)).responses
            if sorted(chain(*held.values())) == list(ALL_PARTITIONS):
                tokens, errors = await CUT.broadcast(held, cut)
                if not errors:
                    exports = []
                    for peer, peer_tokens in tokens.items():
                        exports += [_drain(peer, token, spool) for token in peer_tokens]
                    await gather(exports)
                    is_read = True
        except ObjstoreError:
            pass  # If it persists, the export of single partitions names the cause.
        finally:
            if not is_read:
                await RELEASE.broadcast(leaders, cut)
        return is_read

    async def _read_each(
        self, spool: Spool, partitions: Collection[PartitionId], reading: Reading
    ) -> Reading:
        for partition in partitions:
            await self._read_partition(spool, partition)
        return reading

    async def _read_partition(self, spool: Spool, partition: PartitionId) -> None:
        """Read one partition from its leader. Trying all nodes in turn is cheap, because the others refuse at once."""
        errors: dict[str, ObjstoreError] = {}
        damage: CorruptRecord | None = None
        for _ in range(ATTEMPTS):
            errors.clear()
            for peer in self._reachable():
                try:
                    request = ExportRequest(partition)
                    page = await EXPORT_PARTITION.call(peer, request, framed_bytes_max=0)
                    spool.discard(partition)
                    while page.token:
                        spool.add(partition, page.slices)
                        request = ExportRequest(partition, page.token)
                        page = await EXPORT_PARTITION.call(peer, request, framed_bytes_max=0)
                except CorruptRecord as error:
                    damage = error  # The leader steps down, so later attempts may only find that there is none.
                except ObjstoreError as error:
                    errors[peer.address] = error
                else:
                    return
            await self._pause()
        if damage is not None:
            raise StartupError(
                f"partition {partition} of the catalog has a damaged row that no replica could replace: {damage}",
                next_step="run `objstore-node scrub start --wait`, and back up again. If that fails too, delete the versions "
                "with damaged inline data that `objstore-node scrub list` shows",
            )
        raise self._unavailable(f"no node serves partition {partition} of the catalog", errors)

    @asynccontextmanager
    async def drives(self, cluster: str) -> AsyncIterator[ClusterDrives]:
        await self._add_new_nodes()
        drives = ClusterDrives(cluster, self._peers.others, self._peers.watch, {})
        await drives.poll()
        async with background(drives.follow):
            yield drives

    async def _export(self) -> tuple[SavedControl, str]:
        """Return the content of etcd, and a warning for the operator (normally empty).

        While etcd is down, use the newest of the nodes' local mirrors of etcd. Warn if some nodes did not send their mirror.
        """
        errors: dict[str, ObjstoreError] = {}
        for attempt in range(ATTEMPTS):
            errors.clear()
            mirrors: list[SavedControl] = []
            for peer in self._reachable():
                try:
                    data, is_mirror = await fetch_saved(peer, is_own=False)
                except ObjstoreError as error:
                    errors[peer.address] = error
                    continue
                if not is_mirror:
                    return decode_saved(data), ""
                mirrors.append(decode_saved(data))
            silent = len(self._peers.others) - len(mirrors)
            if mirrors and (not silent or attempt >= _ETCD_ATTEMPTS):
                warning = f"etcd and {silent} of the nodes did not respond: recent changes to buckets and users may be missing"
                return max(mirrors, key=lambda one: one.position), warning if silent else ""
            await self._pause()
        raise self._unavailable("no node exports the control store", errors)

    def _reachable(self) -> list[Peer]:
        return [
            peer
            for peer in self._peers.others
            if peer.is_connected and peer.view().state in {"alive", "suspect"}
        ]

    def _unavailable(self, what: str, errors: Mapping[str, ObjstoreError]) -> StartupError:
        causes = [what]
        for peer in self._peers.others:
            error = errors.get(peer.address)
            cause = str(error or peer.view().problem or "it does not respond")
            if error is not None and is_unknown_method(error):
                cause = "it is still starting, or runs an older version"
            causes.append(f"{peer.address}: {cause}")
        return StartupError(*causes, next_step=_UNAVAILABLE_STEP)

    async def _pause(self) -> None:
        await asyncio.sleep(RETRY_S)
        await self._add_new_nodes()

    async def _add_new_nodes(self) -> None:
        """If a new node has joined the cluster, reconnect to include it, because it may already lead partitions or hold data."""
        known = [peer.address for peer in self._peers.others]
        node_ids = {peer.node_id for peer in self._peers.others}
        responses, _ = await VIEWS.broadcast(self._reachable(), None)
        new = {
            view.address
            for views in responses.values()
            for view in views
            if view.state == "alive" and view.node_id not in node_ids and view.address not in known
        }
        if new:
            await self._stack.aclose()
            self._peers = self._peers_at([*known, *sorted(new)])
            await self._dial()

    def _peers_at(self, addresses: Sequence[str]) -> Peers:
        credentials = [credentials_of(secret) for secret in self._secrets]
        handshake = Handshake(version=__version__, nodes=tuple(addresses))
        return Peers(LocalNode(credentials, handshake, SystemClock()), [])

    async def _dial(self) -> None:
        await self._stack.enter_async_context(self._peers)
        await self._peers.first_contact(_FIRST_CONTACT_S)


async def _drain(peer: Peer, token: str, spool: Spool) -> None:
    """Read the export of one catalog file of a cut."""
    while token:
        request = ExportRequest(PartitionId(0), token)
        page = await EXPORT_PARTITION.call(peer, request, framed_bytes_max=0)
        spool.add(page.partition, page.slices)
        token = page.token
