"""Blocks over nodes with several drives: whatever is acknowledged survives the loss of any one node."""

from __future__ import annotations

from hypothesis import assume, given, settings
from hypothesis import strategies as st

from objstore.model.errors import DriveUnavailable
from objstore.model.names import DriveId, NodeId, Zone
from objstore.placement import Member, assign, count_domains, in_domains
from objstore.replication.scheme import scheme_for, scheme_of_reduced, scheme_of_small
from objstore.replication.write_quorum import BlockWrite

GONE = DriveUnavailable("gone")
CLUSTERS = st.lists(st.integers(1, 4), min_size=1, max_size=12)
"""How many drives each node has."""


class Cluster:
    """Drives, what they fail with, and the ring that a store would make of them."""

    def __init__(self, sizes):
        self.node_of = {
            DriveId(f"n{node:02}-d{number}"): NodeId(f"n{node:02}")
            for node, count in enumerate(sizes)
            for number in range(count)
        }
        members = [Member(drive, NodeId(""), Zone("zone-1")) for drive in self.node_of]
        members = in_domains(members, self.node_of, {}, alone="node-1")
        self.scheme = scheme_for(count_domains(members))
        self.ring = assign(members, None, partitions_count=16, width=self.scheme.width, version=1)
        self.nodes = {member.drive: member.node for member in members}
        if len(sizes) == 1:
            self.node_of = {drive: NodeId(drive) for drive in self.node_of}

    def survives(self, stored, k):
        """Say the rule again, slowly: take each node away and count what is left."""
        return all(
            len({send.shard for send in stored if self.node_of[send.drive] != lost}) >= k
            for lost in set(self.node_of.values())
        )


def write(draw, cluster, scheme, dead):
    """Write one block while some drives are dead; answers come in any order."""
    homes = cluster.ring.homes(draw(st.integers(0, 15)))[: scheme.width]
    spares = draw(st.permutations([drive for drive in cluster.node_of if drive not in homes]))
    core = BlockWrite(scheme, homes, spares, cluster.nodes)
    under_way = list(core.start())
    while not (core.is_durable or core.is_lost):
        if draw(st.integers(0, 5)) == 0:
            under_way.extend(core.on_slow())
        send = under_way.pop(draw(st.integers(0, len(under_way) - 1)))
        if send.drive in dead:
            under_way.extend(core.on_failed(send, GONE))
        else:
            core.on_stored(send)
    return core


@settings(max_examples=100, deadline=None)
@given(data=st.data(), sizes=CLUSTERS, is_small=st.booleans(), is_reduced=st.booleans())
def test_what_is_acknowledged_survives_any_node(data, sizes, is_small, is_reduced):
    """Whichever drives were dead during the write: a node that goes before anything is repaired takes no byte with it."""
    cluster = Cluster(sizes)
    assume(len(cluster.node_of) > 1)
    scheme = scheme_of_reduced(cluster.scheme) if is_reduced else cluster.scheme
    scheme = scheme_of_small(scheme) if is_small else scheme
    dead = data.draw(st.sets(st.sampled_from(sorted(cluster.node_of))))
    core = write(data.draw, cluster, scheme, dead)
    if core.is_durable:
        assert cluster.survives(core.stored(), scheme.k)


@settings(max_examples=100, deadline=None)
@given(data=st.data(), sizes=CLUSTERS, is_small=st.booleans())
def test_writes_go_on_without_one_node(data, sizes, is_small):
    """From three nodes on, also with drives of very different number. With two there is nowhere to put a second copy."""
    cluster = Cluster(sizes)
    scheme = scheme_of_small(cluster.scheme) if is_small else cluster.scheme
    domains = sorted(set(cluster.node_of.values()))
    lost = data.draw(st.sampled_from(domains))
    dead = {drive for drive, node in cluster.node_of.items() if node == lost}
    assert write(data.draw, cluster, scheme, dead).is_durable == (len(domains) > 2)
