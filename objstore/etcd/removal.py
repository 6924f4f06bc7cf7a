"""Permanently removed nodes, and the removal of their etcd members.

A removal is stored in the node's record (`objstore.cluster.nodes`), so a removed node learns of it when it runs again.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from functools import lru_cache
from random import Random
from typing import Final

import structlog

from objstore.cluster.control.store import Change, ControlStore
from objstore.cluster.control.view import ControlView
from objstore.cluster.nodes import NODES, REMOVED, decode_node
from objstore.config.addresses import parse_address
from objstore.config.control_address import EtcdSettings
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import (
    list_members,
    member_nodes,
    persist_commits,
    quorum_read,
    remove_member,
    step_down,
)
from objstore.etcd.initial_members import NodeAddress
from objstore.model.errors import InvalidArgument, Unavailable

__all__ = ["EtcdMembership", "RemovedNodes", "node_address"]

_REMOVED_NOTICE: Final = (
    "this node was removed from the cluster and receives no data: add it "
    "again with `objstore-node cluster add {0}`, or stop it"
)
_REJECTIONS: Final = ("unhealthy cluster", "not enough started members")
"""etcd rejects a membership change with these words before it proposes it."""

_log = structlog.get_logger("objstore.cluster")


@lru_cache(maxsize=1024)
def node_address(text: str) -> NodeAddress:
    """Parse a node's peer address, given as `host:port`."""
    address = parse_address(text)
    return NodeAddress(address.host, address.port)


class RemovedNodes:
    """Watches this node's record, and reports if the node was removed. Keep `follow` running."""

    def __init__(self, control: ControlStore, node_id: str, address: str) -> None:
        self._key = NODES + node_id
        self._address = address
        jitter = Random()  # noqa: S311 - spreads retries
        self._view = ControlView(control, self._key, jitter=jitter, on_change=self._log_removal)
        self.follow = self._view.follow

    def notice(self) -> str:
        """Return what the operator can do if this node was removed, or an empty string."""
        item = self._view.get(self._key)
        is_removed = item is not None and decode_node(item).out == REMOVED
        return _REMOVED_NOTICE.format(self._address) if is_removed else ""

    def _log_removal(self, change: Change) -> None:
        """Log a warning if a change of this node's record leaves it marked as removed."""
        if change.value is None:
            return
        notice = self.notice()
        if notice:
            _log.warning("node_was_removed", cause=notice)


class EtcdMembership:
    """The operator's changes to the members of the managed etcd."""

    def __init__(self, settings: EtcdSettings) -> None:
        self._settings = settings

    async def addresses(self) -> list[str]:
        """Return the peer addresses of the nodes that run a member. Raises `Unavailable`."""
        with closing(EtcdClient(self._settings)) as client:
            return [str(node) for node in await member_nodes(client)]

    async def resign(self, node: NodeAddress) -> None:
        """Remove the member of a running node, without the pause of an election. Raises like `remove`."""
        with closing(EtcdClient(replace(self._settings, endpoints=[node.client_url]))) as client:
            await step_down(client)
        await self.remove(str(node))

    async def remove(self, address: str) -> tuple[str, ...]:
        """Remove a node's etcd member, if it has one, and return the remaining members. Idempotent.

        Raises `InvalidArgument` if nothing was changed, and `Unavailable` if the outcome is unknown.
        """
        client = EtcdClient(self._settings)
        is_sent = False
        try:
            # A linearizable read fails without a quorum, and changes nothing.
            await quorum_read(client)
            members = await list_members(client)
            url = node_address(address).member_url
            leaving = [member for member in members if url in member.urls]
            for member in leaving:
                is_sent = True
                await remove_member(client, member)
            voters = [
                member for member in members if member not in leaving and not member.is_learner
            ]
            if len(voters) == 1:
                # Unless the removal is persisted, the last voter would wait for the removed member after a crash.
                # This also applies if an earlier attempt has removed that member.
                await persist_commits(client)
        except Unavailable as error:
            if is_sent and not any(words in str(error) for words in _REJECTIONS):
                raise
            raise InvalidArgument(
                f"etcd cannot remove the member of {address}, because too few other members respond ({error}): "
                "start the other nodes, or wait 5 seconds if they have just started, and try again"
                + ("" if is_sent else "; if they are lost, run `objstore-node cluster recover`")
            ) from error
        finally:
            client.close()
        return tuple(sorted(voter.name or voter.urls[0] for voter in voters))
