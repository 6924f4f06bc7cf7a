"""Who is a member of an etcd: a blank node makes itself one of a cluster that exists.

A member that lost its drive is still counted, under a number that it can never have again: it is taken off the list and added
anew. One that is counted and never took part, since it came late to the founding, just starts. Where as many members are counted
as are wanted, a further one is not added: whoever is dead among them has to be removed first, by somebody who knows that.

etcd never learns by itself that a member has another address: it goes on for as long as that member calls the others, and loses
it when it needs a snapshot, or when two have moved. So each of them sees to it after its start.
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
