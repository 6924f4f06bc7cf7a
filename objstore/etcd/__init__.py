"""Running and recovering etcd, which is the control store of a cluster. DESIGN.md describes the parts."""
