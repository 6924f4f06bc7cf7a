"""The start of a cluster node: finds the other nodes, and joins or creates the cluster."""
