"""A worker process on its own: it never serves without an owner."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from contextlib import closing

from objstore.rpc.shared_page import SharedPage
from objstore.server.workers.channel import ChannelSender
from objstore.server.workers.supervisor import PROGRAM


def test_a_worker_whose_owner_is_gone_ends() -> None:
    """It would have nobody to send a write to; whoever started it decides what next."""
    page = SharedPage()
    ours, theirs = socket.socketpair()
    ours.close()
    channel = ChannelSender()
    with theirs, closing(channel):
        descriptors = (theirs.fileno(), page.descriptor, *channel.descriptors)
        numbers = map(str, (os.getpid(), *descriptors))
        ended = subprocess.run(
            [sys.executable, "-m", PROGRAM, "c", "worker-1-1", *numbers],
            capture_output=True,
            timeout=600,
            check=False,
            pass_fds=descriptors,
        )
    page.close()
    assert ended.returncode != 0
    assert b"closed the connection" in ended.stderr
    assert b"Traceback" not in ended.stderr
