"""The process that servers are forked from, seen from those who connect to it."""

from __future__ import annotations

import socket

import pytest

from objstore.testing.process.fork_server import ForkServer, is_same_user
from tests.needs import require


def test_it_ends_with_its_last_owner_whatever_he_said(tmp_path):
    """A worker that is killed while it asks must neither start a server nor keep this process."""
    require("fork-server")
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as owner:
        listener.bind(str(tmp_path / "socket"))
        listener.listen()
        owner.connect(str(tmp_path / "socket"))
        assert is_same_user(owner)
        socket.send_fds(owner, [b'{"command": ["unfin'], [listener.fileno()] * 2)
        # A process that another test forked meanwhile may have it, too.
        owner.shutdown(socket.SHUT_RDWR)
        owner.close()
        with pytest.raises(SystemExit):
            ForkServer(listener).wait_for_launch()
