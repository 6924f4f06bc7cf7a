"""Cluster infrastructure: the control store, managed etcd, peer connections, failure detection, and node and ring records.

See `objstore/cluster/DESIGN.md`. Nothing is re-exported here. The control store's interface is `objstore.cluster.control.store`.
"""
