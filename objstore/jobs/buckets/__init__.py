"""The jobs that work through a bucket: restore, snapshots, compression, inventory, and recovery after a crash."""
