"""Machine-level test fixtures: server processes, failing drives, network links, etcd and clusters."""
