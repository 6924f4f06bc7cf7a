"""The nodes on which members of the managed etcd may run, and the client settings that reach them."""

from __future__ import annotations

from collections.abc import Sequence

from objstore.cluster.live_sequence import LiveSequence
from objstore.cluster.peers.credentials import etcd_client_context
from objstore.cluster.peers.handshake import OTHER_CLUSTER
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.control_address import KEY_PREFIX, WATCH_PROBE_S, EtcdSettings
from objstore.etcd.initial_members import NodeAddress
from objstore.etcd.removal import node_address

__all__ = ["managed_etcd", "nodes_of_other_clusters", "possible_member_nodes"]


def managed_etcd(peers: Peers, secrets: Sequence[ClusterSecret]) -> EtcdSettings:
    """Return the client settings for the managed etcd. The endpoints follow the nodes, because any of them may run a member."""

    def client_urls() -> list[str]:
        nodes = possible_member_nodes(peers)
        foreign = nodes_of_other_clusters(peers)
        usable = [node for node in nodes if node not in foreign]
        # A client needs at least one endpoint.
        return [node.client_url for node in usable or nodes]

    tls = etcd_client_context(secrets)
    return EtcdSettings(LiveSequence(client_urls), KEY_PREFIX, tls=tls, watch_probe_s=WATCH_PROBE_S)


def possible_member_nodes(peers: Peers) -> Sequence[NodeAddress]:
    """Return the nodes that may run a member: the initial nodes until the cluster exists, and then all nodes but the gateways."""
    roster = peers.roster
    if roster.founders and not roster.knows_cluster:
        return [node_address(address) for address in roster.founders]
    gateways = roster.gateways()
    addresses = [address for address in peers.addresses if address not in gateways]
    if not addresses:
        addresses = [roster.address]
    return [node_address(address) for address in addresses]


def nodes_of_other_clusters(peers: Peers) -> list[NodeAddress]:
    """Return the addresses of the peers whose handshake has shown that they belong to another cluster."""
    return [node_address(peer.address) for peer in peers.others if OTHER_CLUSTER in peer.refusal]
