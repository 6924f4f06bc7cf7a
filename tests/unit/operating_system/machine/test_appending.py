"""Where the output of a server goes."""

from __future__ import annotations

import io
import os

from objstore.operating_system.machine import append_always


def test_a_log_that_was_emptied_goes_on_at_its_beginning(tmp_path) -> None:
    """`logrotate` empties it (copytruncate); a hole of gigabytes in front of the next line is read as one line by every tool."""
    path = tmp_path / "server.log"
    with path.open("w", encoding="utf-8") as stream:
        append_always(stream)
        stream.write("before\n")
        stream.flush()
        os.truncate(path, 0)
        stream.write("after\n")
    assert path.read_text(encoding="utf-8") == "after\n"
    append_always(io.StringIO())
