"""What the server says of itself in sentences - drives, nodes, what somebody should do - in the languages of the console."""

from __future__ import annotations

import json
import re
import socket
from itertools import product
from pathlib import Path

import objstore
from objstore.cluster.peers import handshake as greeting
from objstore.cluster.peers import peer
from objstore.drive_management.monitoring import failure_monitor as drive_watch
from objstore.drive_management.monitoring.readiness_messages import (
    Availability,
    degraded_state,
    unavailable_reason,
)
from objstore.etcd import removal
from objstore.model.objects import Scheme
from tests.kit.fakes.peer_nodes import node

TEXTS = Path(objstore.__file__).parent / "console" / "web" / "texts" / "zh-CN.json"
RAISED = re.compile(r'DriveUnavailable\(\s*"([^"]+)"')
TAKEN_OUT = re.compile(r'_take_offline\(data_dir, (?:failure or )?f?"([^"]+)"\)')


def sentences():
    """Return what is said of drives and nodes, one by one."""
    counts = (0, 1, 3)
    for away, readable, writable in product(counts, counts, counts):
        reach = Availability(3, away, 3, readable, writable)
        yield unavailable_reason(reach)
        yield degraded_state(reach, Scheme(1, 2), inline_limit_bytes=9)
    for error in (ConnectionRefusedError(), socket.gaierror(), TimeoutError()):
        yield peer.explain(error)
    one, other = (node(name, nodes=("a", name)) for name in "bc")
    yield greeting.lists_differ(one.about, other.about)
    yield str(one.secret_mismatch("a"))
    yield removal._REMOVED_NOTICE
    yield from (state.value for state in drive_watch.DriveState if state.name != "FINE")
    source = Path(drive_watch.__file__).read_text(encoding="utf-8")
    yield from (*RAISED.findall(source), *TAKEN_OUT.findall(source))


def test_chinese_readers_get_what_is_wrong_in_chinese():
    """Whoever is called at night because a drive is away must not have to translate what the page says."""
    keys = [key.removeprefix("said.") for key in json.loads(TEXTS.read_text()) if "said." in key]
    patterns = [re.sub(r"\\{\w+\\}", ".+", re.escape(key)) for key in keys]
    said = {one for text in sentences() for one in text.split("; ") if one}
    assert len(said) > 20
    assert [one for one in said if not any(re.fullmatch(known, one) for known in patterns)] == []
