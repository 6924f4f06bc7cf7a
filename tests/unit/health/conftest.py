"""The tests of health use the same control store as those of node management."""

from tests.unit.node_management.conftest import play

__all__ = ["play"]
