"""The catalog of a cluster: replicas on each node, and the routing of requests to partition leaders."""
