"""The drives and the catalog replicas of this node, as part of the cluster."""
