"""The propagation of a control store change: it reaches a drive, and every serving node, before it is acknowledged."""
