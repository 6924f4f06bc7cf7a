"""The rows of `status` and `drive list`."""

from __future__ import annotations

from types import SimpleNamespace

from objstore.admin.store.overview import Drive
from objstore.cli.admin.drives import drive_lines


def test_a_drive_that_does_not_report_its_size_is_not_shown_as_full():
    """A hung drive stays online for a while, and has a size of 0."""
    sizes = {"size_bytes": 0, "free_bytes": 0, "reserve_bytes": 0}
    drive = Drive(slot="a", directory="/mnt/a", is_up=True, cause="", errors=0, **sizes)
    (line,) = drive_lines(SimpleNamespace(drives=[drive], released=[]))
    assert line == "  /mnt/a  free space unknown, because it has not responded"
