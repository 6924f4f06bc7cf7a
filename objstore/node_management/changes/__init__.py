"""Changes to the set of nodes: adding, draining, marking out and removing them."""
