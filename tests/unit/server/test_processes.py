"""What the start says about processes."""

from __future__ import annotations

from objstore.config.settings import Settings
from objstore.server.processes import processes_notice


def test_only_a_node_of_several_processes_speaks_of_them() -> None:
    """Whoever looks for the memory that is taken wants to know how many there are; nobody else has to learn the word."""
    assert processes_notice(Settings()) == ()
    assert "3 processes" in processes_notice(Settings(workers=3))[0]
