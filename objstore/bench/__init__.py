"""The load generator behind `objstore-node bench`. DESIGN.md describes its decisions and invariants."""
