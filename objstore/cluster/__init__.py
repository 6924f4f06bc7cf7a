"""Cluster infrastructure. The coordinator election is not here, but in `objstore/metadata/coordinator/election.py`.

This package has the control store, managed etcd, peer connections, failure detection, and the node and ring records. See
`objstore/cluster/DESIGN.md`. The control store's interface is `objstore.cluster.control.store`.
"""
