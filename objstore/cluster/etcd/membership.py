"""Membership changes in etcd: adds a blank node to an existing cluster, removes members and updates their addresses.

A member that lost its drive is still listed, under an ID that it can never use again, so it is removed and added again. A listed
member that has never run, because it missed the bootstrap, simply starts. No member is added if the target size is already
reached: a dead member must first be removed explicitly.

etcd does not detect that a member's address has changed. The member keeps working over the connections that it opens itself. But
it is cut off when it needs a snapshot, or when two members have both changed address. So each member updates its address after it
starts.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from objstore.cluster.etcd.client import EtcdClient
from objstore.cluster.etcd.initial_members import MEMBER_OFFSET, NodeAddress
from objstore.cluster.etcd.messages import DeleteReply, MemberInfo, MembersReply, StatusReply
from objstore.model.errors import Unavailable

__all__ = [
    "add_member",
    "correct_address",
    "list_members",
    "member_nodes",
    "remove_member",
    "step_down",
]

_LIST: Final = "/v3/cluster/member/list"
_ADD: Final = "/v3/cluster/member/add"
_UPDATE: Final = "/v3/cluster/member/update"
_REMOVE: Final = "/v3/cluster/member/remove"
_STATUS: Final = "/v3/maintenance/status"
_TRANSFER: Final = "/v3/maintenance/transfer-leadership"


async def list_members(client: EtcdClient) -> list[MemberInfo]:
    """Return etcd's member list. This works without a quorum. Raises `Unavailable`."""
    return (await client.read(_LIST, {}, MembersReply)).members


async def member_nodes(client: EtcdClient) -> list[NodeAddress]:
    """Return the RPC address of every node in etcd's member list. Raises `Unavailable`."""
    urls = [urlsplit(member.urls[0]) for member in await list_members(client)]
    return [NodeAddress(url.hostname or "", (url.port or 0) - MEMBER_OFFSET) for url in urls]


async def correct_address(client: EtcdClient, node: NodeAddress) -> None:
    """Correct a node's outdated URL in etcd's member list. `client` must connect only to that node. Raises `Unavailable`."""
    found = await client.read(_LIST, {}, MembersReply)
    own = next((each for each in found.members if each.id == found.header.member_id), None)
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
        with suppress(Unavailable):  # The other member may be unreachable.
            if other is not own and (await client.read(_STATUS, {}, StatusReply)).leader == own.id:
                await client.write(_TRANSFER, {"targetID": str(other.id)}, DeleteReply)


async def _set_url(client: EtcdClient, member: MemberInfo, url: str) -> None:
    await client.write(_UPDATE, {"ID": str(member.id), "peerURLs": [url]}, DeleteReply)


async def remove_member(client: EtcdClient, member: MemberInfo) -> None:
    """Remove a member from the etcd cluster. Raises `Unavailable` on failure, including if the removal would lose the quorum."""
    await client.write(_REMOVE, {"ID": str(member.id)}, DeleteReply)


async def add_member(
    client: EtcdClient, node: NodeAddress, *, members_max: int, is_replacement: bool = False
) -> str:
    """Add a node that has no etcd data to the etcd cluster, and return the `--initial-cluster` value to start it with.

    If etcd already lists the node, the old entry is removed first. But an entry whose member never started is reused, unless
    `is_replacement` is set. Return an empty string if adding the node would exceed `members_max` members. If this raises
    `Unavailable`, call it again to resume the change.
    """
    members = await list_members(client)
    own = next((each for each in members if node.member_url in each.urls), None)
    if own is not None and (own.client_urls or is_replacement):
        await remove_member(client, own)
        members.remove(own)
        own = None
    if own is None:
        if len(members) >= members_max:
            return ""
        await client.write(_ADD, {"peerURLs": [node.member_url]}, DeleteReply)
        members = await list_members(client)
        if len(members) > members_max:  # Another node was added at the same time.
            added = [each for each in members if node.member_url in each.urls]
            for member in added:
                await remove_member(client, member)
            return ""
    # A member that was added but has not started has no name yet, so use its URL.
    names = {url: each.name or url for each in members for url in each.urls}
    names[node.member_url] = str(node)
    return ",".join(f"{name}={url}" for url, name in names.items())
