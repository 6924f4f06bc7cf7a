"""The procedures that change a cluster's nodes: bootstrap, join, drain, removal and recovery.

They build on `objstore.cluster`, which has the control store, the peer connections and the records of nodes and rings, but does
not decide which nodes are members. `objstore.etcd` manages the etcd members, and `objstore.health` has the health report.
"""
