"""Membership changes in etcd: adds a blank node to an existing cluster, removes members and updates their addresses.

A member that lost its drive is still listed, under an ID that it can never use again, so it is removed and added again. A listed
member that has never run, because it missed the bootstrap, simply starts. Every other member is added as a learner, which
has no vote, so a member that fails to start cannot cost etcd its quorum.

etcd does not detect that a member's address has changed. The member keeps working over the connections that it opens itself. But
it is cut off when it needs an etcd snapshot, or when two members have both changed address. So each member updates its address
after it starts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.messages import (
    DeleteReply,
    MemberInfo,
    MembersReply,
    RangeReply,
    StatusReply,
)
from objstore.etcd.initial_members import MEMBER_OFFSET, MemberReport, NodeAddress
from objstore.model.errors import Unavailable

__all__ = [
    "add_learner",
    "correct_address",
    "entry_of",
    "is_postponed",
    "list_members",
    "member_nodes",
    "persist_commits",
    "promote",
    "quorum_read",
    "remove_abandoned_learners",
    "remove_member",
    "step_down",
]

_LIST: Final = "/v3/cluster/member/list"
_ADD: Final = "/v3/cluster/member/add"
_UPDATE: Final = "/v3/cluster/member/update"
_REMOVE: Final = "/v3/cluster/member/remove"
_STATUS: Final = "/v3/maintenance/status"
_TRANSFER: Final = "/v3/maintenance/transfer-leadership"
_TRANSFER_S: Final = 3.0
"""etcd abandons a transfer to a dead member after one election timeout, but never responds."""
_PROMOTE: Final = "/v3/cluster/member/promote"
_NO_KEY: Final = {"key": b"objstore/"}
_BUSY: Final = "another node is joining etcd"

ReportsOf = Callable[[Sequence[NodeAddress]], Awaitable[Mapping[NodeAddress, MemberReport]]]


async def quorum_read(client: EtcdClient) -> None:
    """Raise `Unavailable` unless etcd has a quorum. Afterwards, the member list of the same server is current."""
    await client.read("/v3/kv/range", _NO_KEY, RangeReply)


def entry_of(members: Sequence[MemberInfo], node: NodeAddress) -> MemberInfo | None:
    """Return a node's entry in etcd's member list, or None if it has none."""
    return next((member for member in members if node.member_url in member.urls), None)


async def list_members(client: EtcdClient) -> list[MemberInfo]:
    """Return etcd's member list. This works without a quorum. Raises `Unavailable`."""
    return (await client.read(_LIST, {}, MembersReply)).members


async def member_nodes(client: EtcdClient) -> list[NodeAddress]:
    """Return the RPC address of every node whose member has a vote. Raises `Unavailable`."""
    return [_node_of(member) for member in await list_members(client) if not member.is_learner]


def _node_of(member: MemberInfo) -> NodeAddress:
    """Return the address of a member's node, which follows from the member's peer URL."""
    url = urlsplit(member.urls[0])
    return NodeAddress(url.hostname or "", (url.port or 0) - MEMBER_OFFSET)


async def correct_address(client: EtcdClient, node: NodeAddress) -> None:
    """Correct a node's outdated URL in etcd's member list. `client` must connect only to that node. Raises `Unavailable`."""
    found = await client.read(_LIST, {}, MembersReply)
    own = next((member for member in found.members if member.id == found.header.member_id), None)
    if own is None or node.member_url in own.urls:
        return
    # Step down first, because members that know only the old address would ignore this member as their leader.
    await _transfer_leadership(
        client, own, [m for m in found.members if node.member_url not in m.urls]
    )
    for other in found.members:
        # Two nodes have swapped addresses, and etcd rejects a URL that is in use. The other member gets a placeholder, which
        # it corrects itself. Its client URL shows that it runs elsewhere: a member publishes that at each start.
        if node.member_url in other.urls and node.client_url not in other.client_urls:
            await _set_url(client, other, node.client_url)
    await _set_url(client, own, node.member_url)


async def step_down(client: EtcdClient) -> None:
    """If the member that `client` connects to is the etcd leader, transfer leadership to another member.

    `client` must be configured with only that one member. Raises `Unavailable`.
    """
    found = await client.read(_LIST, {}, MembersReply)
    for own in found.members:
        if own.id == found.header.member_id:
            await _transfer_leadership(client, own, found.members)


async def _transfer_leadership(
    client: EtcdClient, own: MemberInfo, members: Sequence[MemberInfo]
) -> None:
    """If the member `own` is the etcd leader, transfer leadership to another member."""
    for other in members:
        if other is own:
            continue
        with suppress(Unavailable, TimeoutError):  # The other member may be unreachable.
            status = await client.read(_STATUS, {}, StatusReply)
            if status.leader == own.id:
                async with asyncio.timeout(_TRANSFER_S):
                    await client.write(_TRANSFER, {"targetID": str(other.id)}, DeleteReply)


async def _set_url(client: EtcdClient, member: MemberInfo, url: str) -> None:
    await client.write(_UPDATE, {"ID": str(member.id), "peerURLs": [url]}, DeleteReply)


async def remove_member(client: EtcdClient, member: MemberInfo) -> None:
    """Remove a member from the etcd cluster. Raises `Unavailable` on failure, including if the removal would lose the quorum."""
    await client.write(_REMOVE, {"ID": str(member.id)}, DeleteReply)
    with suppress(Unavailable):
        await persist_commits(client)


async def persist_commits(client: EtcdClient) -> None:
    """Append an entry that changes nothing, because etcd persists a commit only with the next entry. Raises `Unavailable`."""
    await client.read("/v3/kv/deleterange", _NO_KEY, DeleteReply)


async def add_learner(client: EtcdClient, node: NodeAddress) -> str:
    """Add a node that has no etcd data as a learner, and return the `--initial-cluster` value to start it with.

    If etcd already lists the node, the old entry is removed first. But a voter that has never started is reused, because etcd
    may have no quorum without it. If this raises `Unavailable`, call it again to resume the change.
    """
    members = await list_members(client)
    own = entry_of(members, node)
    if own is None or own.client_urls or own.is_learner:
        if any(member.is_learner and member is not own for member in members):
            raise Unavailable(_BUSY)
        if own is not None:
            await remove_member(client, own)
        request = {"peerURLs": [node.member_url], "isLearner": True}
        members = (await client.write(_ADD, request, MembersReply)).members
        # Learners are promoted one by one, so that together they never exceed the target size.
        learners = [member for member in members if member.is_learner]
        own = entry_of(members, node)
        if len(learners) > 1 and own is not None:
            await remove_member(client, own)
            raise Unavailable(_BUSY)
    # A member that was added but has not started has no name yet, so use its URL.
    names = {url: member.name or url for member in members for url in member.urls}
    names[node.member_url] = str(node)
    return ",".join(f"{name}={url}" for url, name in names.items())


async def promote(client: EtcdClient, learner: MemberInfo) -> None:
    """Give a learner its vote. Raises `Unavailable` if it has not caught up."""
    await client.write(_PROMOTE, {"ID": str(learner.id)}, DeleteReply)


async def remove_abandoned_learners(client: EtcdClient, reports_of: ReportsOf) -> None:
    """Remove each learner whose node has stopped joining: it blocks other joins and upgrades. Raises `Unavailable`."""
    for member in await list_members(client):
        if not member.is_learner:
            continue
        reports = await reports_of([_node_of(member)])
        if any(report.is_joining for report in reports.values()):
            continue
        # Its node may have promoted it in the meantime.
        await quorum_read(client)
        learner_ids = [entry.id for entry in await list_members(client) if entry.is_learner]
        if member.id in learner_ids:
            await remove_member(client, member)


def is_postponed(error: Exception) -> bool:
    """Return whether a membership change only has to wait: for another join, or until the members have been connected for 5 s."""
    return any(words in str(error) for words in (_BUSY, "too many learner", "unhealthy cluster"))
