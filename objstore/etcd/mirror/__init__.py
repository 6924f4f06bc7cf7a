"""The mirror: a node's local copy of etcd, which serves all reads of the control store."""
