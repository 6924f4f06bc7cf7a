"""How far a move of data is, as it stands in the control store."""

from __future__ import annotations

import anyio

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.jobs.healing.rebalance_progress import MoveProgress, note_progress, read_progress
from objstore.model.names import NodeId


def test_progress_is_read_as_it_was_written_by_the_first_version(tmp_path) -> None:
    """A move takes days, and the program may be replaced meanwhile."""
    old = bytes.fromhex(
        "01d81c6e958ec025c194a46d6f7665a26e31c4917b2272696e675f76657273696f6e223a372c2270617274697469"
        "6f6e735f646f6e65223a332c22706172746974696f6e73223a3235362c22757267656e6379223a2274696479222c"
        "226d6f766564223a322c226d6f7665645f6279746573223a392c2277616974696e67223a312c2269735f73746f70"
        "706564223a66616c73652c2269735f646f6e65223a66616c73657dc2"
    )
    expected = MoveProgress(
        ring_version=7,
        partitions_done=3,
        partitions=256,
        urgency="tidy",
        moved=2,
        moved_bytes=9,
        waiting=1,
    )

    async def story():
        async with SqliteControlStore(tmp_path / "control.sqlite", on_fatal=print) as control:
            assert await read_progress(control) is None
            await control.put("jobs/move-00000007", old)
            assert await read_progress(control) == expected
            later = MoveProgress(ring_version=12, is_done=True)
            await note_progress(control, NodeId("n2"), later)
            assert await read_progress(control) == later

    anyio.run(story)
