"""The control plane of a cluster, simulated from one seed. `tests/kit/DESIGN.md` describes the models and the properties."""
