"""The etcd client, and the control store that is built on it."""
