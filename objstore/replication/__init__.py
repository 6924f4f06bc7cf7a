"""Data redundancy across drives: copies, erasure coding and repair. `objstore.bucket_replication` replicates to other stores."""
