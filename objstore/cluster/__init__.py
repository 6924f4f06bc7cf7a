"""Cluster infrastructure: the control store, peer connections, failure detection, and the records of nodes, drives and rings.

This package has the shared state and the connections. The procedures that use them to add, remove or recover a node are in
`objstore.node_management`. `objstore.etcd` runs etcd, and `objstore.metadata.coordinator` elects the coordinator.
See `objstore/cluster/DESIGN.md`. The control store's interface is `objstore.cluster.control.store`.
"""
