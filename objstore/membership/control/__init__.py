"""The control store of a cluster node: its mirror, its etcd member, its serving lease, and the rebuild of a lost etcd."""
