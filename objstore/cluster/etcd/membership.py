"""Membership changes in etcd: adds a blank node to an existing cluster, removes members and updates their addresses.

A member that lost its drive is still listed, under an ID that it can never use again, so it is removed and added again. A listed
member that never took part, because it missed the bootstrap, simply starts. No member is added if the wanted number is already
listed: a dead member must first be removed explicitly.

etcd does not detect that a member's address has changed. The member keeps working while it dials the others, but is lost when it
needs a snapshot or when two members have moved. So each member updates its address after it starts.
"""

from __future__ import annotations

from typing import Final

from objstore.cluster.etcd.client import EtcdClient
from objstore.cluster.etcd.initial_members import NodeAddress
from objstore.cluster.etcd.messages import DeleteReply, MemberFound, MembersReply

__all__ = ["add_member", "correct_address", "list_members", "remove_member"]

_LIST: Final = "/v3/cluster/member/list"
_ADD: Final = "/v3/cluster/member/add"
_UPDATE: Final = "/v3/cluster/member/update"
_REMOVE: Final = "/v3/cluster/member/remove"


async def list_members(client: EtcdClient) -> list[MemberFound]:
    """Return all members; raise `Unavailable`."""
    return (await client.read(_LIST, {}, MembersReply)).members


async def correct_address(client: EtcdClient, node: NodeAddress) -> None:
    """Have the others look for a member where it is now; `client` asks just that member. Raises `Unavailable`."""
    found = await client.read(_LIST, {}, MembersReply)
    own = next((each for each in found.members if each.id == found.header.member_id), None)
    if own is not None and node.member_url not in own.urls:
        moved = {"ID": str(own.id), "peerURLs": [node.member_url]}
        await client.write(_UPDATE, moved, DeleteReply)


async def remove_member(client: EtcdClient, member: MemberFound) -> None:
    """Stop counting a member; raise `Unavailable`, also where the others would have no majority then."""
    await client.write(_REMOVE, {"ID": str(member.id)}, DeleteReply)


async def add_member(
    client: EtcdClient, node: NodeAddress, *, members_max: int, is_anew: bool = False
) -> str:
    """Have a node counted that has no data; return the list to start with, nothing where there are enough.

    `is_anew` says that the number it is counted under has failed, though it may never have served.

    Raises `Unavailable`. Whatever was done before a failure is found and gone on from with the next call.
    """
    members = await list_members(client)
    own = next((each for each in members if node.member_url in each.urls), None)
    if own is not None and (own.client_urls or is_anew):
        await remove_member(client, own)
        members.remove(own)
        own = None
    if own is None:
        if len(members) >= members_max:
            return ""
        await client.write(_ADD, {"peerURLs": [node.member_url]}, DeleteReply)
        members = await list_members(client)
    # A member that was added and has not started yet has no name; any will do.
    names = {url: each.name or url for each in members for url in each.urls}
    names[node.member_url] = str(node)
    return ",".join(f"{name}={url}" for url, name in names.items())
