"""What a server knows of the process that started it."""

from __future__ import annotations

import os

from objstore.operating_system import machine
from objstore.testing.process.owner_link import OwnerLink
from objstore.testing.server_link import ServerLink

DEADLINE_S = 300


def child_end(descriptor):
    """Take the channel from standard input, as a server does."""
    standard_input = os.dup(0)
    try:
        os.dup2(descriptor, 0)
        return machine.channel_from_parent()
    finally:
        os.dup2(standard_input, 0)
        os.close(standard_input)
        os.close(descriptor)


def test_owner_who_is_gone_is_noticed_whatever_he_said_before(tmp_path):
    """The kernel closes the socket of every process, also of one that had no time to say anything."""
    link, heard = ServerLink(), []
    owner = OwnerLink(child_end(link.theirs), tmp_path, on_exit=lambda: heard.append("gone"))
    owner.on_request = heard.append
    owner.send(ready=True)
    assert link.receive(DEADLINE_S) == {"ready": True}
    link._channel.sendall(b'{"ask": "something"}\n{"ask": "unfin')
    link.close()
    owner.listen()
    assert heard == [{"ask": "something"}, "gone"]
