"""Detection of data directories that do not outlive their container or a reboot."""

from __future__ import annotations

from pathlib import Path

import pytest

from objstore.drive_management.startup.ephemeral import ephemeral_directories

NAMELESS = "/docker/volumes/" + "5e" * 32 + "/_data"
CONTAINER = f"""\
540 431 0:51 / / rw,relatime - overlay overlay rw,lowerdir=/l
541 540 0:54 / /proc rw - proc proc rw
560 540 8:1 /docker/volumes/data/_data /data rw,relatime master:1 - ext4 /dev/sda1 rw
561 540 8:1 /volumes/b /my\\040disk rw,relatime - ext4 /dev/sda1 rw
562 540 8:1 {NAMELESS} /export rw,relatime - ext4 /dev/sda1 rw
563 540 0:60 / /mnt/fast rw - tmpfs tmpfs rw
"""
MACHINE = "28 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n"


@pytest.mark.parametrize(
    ("mounts", "found"),
    [
        (
            CONTAINER,
            {
                "/srv/data": "inside this container",
                "/export": "anonymous volume",
                "/mnt/fast/a": "in memory",
            },
        ),
        (MACHINE, {}),
        ("nonsense\n", {}),
    ],
)
def test_container_layers_anonymous_volumes_and_tmpfs_are_ephemeral(tmp_path, mounts, found):
    """`docker run` without `-v`, or with another path than the server's, loses everything at the next upgrade."""
    file = tmp_path / "mountinfo"
    file.write_text(mounts, encoding="utf-8")
    directories = ["/data/a", "/my disk", "/srv/data", "/export", "/mnt/fast/a"]
    told = ephemeral_directories([Path(path) for path in directories], file)
    assert {str(path) for path in told} == set(found)
    assert all(found[str(path)] in why for path, why in told.items())
    assert ephemeral_directories([Path("/data")], tmp_path / "none") == {}
