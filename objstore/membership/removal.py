"""Permanently removed nodes, and the removal of their etcd members.

What somebody has said stands in the records of the nodes (`objstore.cluster.nodes`), so that every node knows it, and the one
that was removed finds it out when it comes back.
"""

from __future__ import annotations

from random import Random
from typing import Final

import structlog

from objstore.cluster.control.store import Change, ControlStore
from objstore.cluster.control.view import ControlView
from objstore.cluster.etcd.client import EtcdClient
from objstore.cluster.etcd.initial_members import NodeAddress
from objstore.cluster.etcd.members import EtcdSettings
from objstore.cluster.etcd.membership import list_members, remove_member
from objstore.cluster.nodes import NODES, REMOVED, decode_node
from objstore.config.addresses import parse_address
from objstore.model.errors import InvalidArgument, Unavailable

__all__ = ["EtcdMembership", "RemovedNodes", "node_address"]

_WHAT_TO_DO: Final = (
    "this node was removed from the cluster, and holds none of its data: `objstore-node cluster add {0}` takes it back; "
    "else end it, and take it out of --join on all nodes"
)

_log = structlog.get_logger("objstore.cluster")


def node_address(text: str) -> NodeAddress:
    """Return an address as etcd's members are known by it."""
    address = parse_address(text)
    return NodeAddress(address.host, address.port)


class RemovedNodes:
    """Follows the records for as long as `follow` runs."""

    def __init__(self, control: ControlStore, own: str) -> None:
        """Make it; `own` is the address of this node."""
        self._own = own
        jitter = Random()  # noqa: S311 - spreads retries
        self._view = ControlView(control, NODES, jitter=jitter, on_change=self._note)
        self.follow = self._view.follow

    @property
    def addresses(self) -> frozenset[NodeAddress]:
        """Return where they were."""
        records = map(decode_node, self._view.items())
        return frozenset(node_address(r.address) for r in records if r.out == REMOVED and r.address)

    def notice(self) -> str:
        """Say what to do on a node that was removed; empty on all others."""
        is_removed = node_address(self._own) in self.addresses
        return _WHAT_TO_DO.format(self._own) if is_removed else ""

    def _note(self, change: Change) -> None:
        if change.value is not None and (text := self.notice()):
            _log.warning("node_was_removed", cause=text)


class EtcdMembership:
    """The members of the etcd that nodes run, as people change them."""

    def __init__(self, settings: EtcdSettings) -> None:
        self._settings = settings

    async def remove(self, address: str) -> tuple[str, ...]:
        """Stop counting the etcd of a node, if it has one; return who is left. Raises `InvalidArgument` where that cannot be."""
        client = EtcdClient(self._settings)
        try:
            members = await list_members(client)
            gone = [each for each in members if node_address(address).member_url in each.urls]
            for member in gone:
                await remove_member(client, member)
        except Unavailable as error:
            raise InvalidArgument(
                f"the etcd of {address} counts for the majority, and too few of the others answer to do without it ({error}): "
                "start another one of the first nodes of the list, and try again; where those are lost for good, "
                "`objstore-node cluster recover` begins anew with what the nodes know"
            ) from error
        finally:
            client.close()
        return tuple(sorted(each.name or each.urls[0] for each in members if each not in gone))
