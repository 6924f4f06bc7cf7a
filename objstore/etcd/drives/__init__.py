"""The drives on which a node keeps its etcd member and its mirror, at the start and after a drive fails."""
