"""The etcd member that a node runs: its process, its files and its maintenance."""
