"""The etcd backend of a cluster's control store: client, adapter and managed etcd members."""
