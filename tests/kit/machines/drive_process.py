"""A process that serves one drive to other nodes, for tests to pause and kill.

It prints its address to stdout and serves until stdin closes.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from objstore.model.names import DriveId
from objstore.storage import DriveIdentity, DriveSettings, PosixDrive, format_drive
from tests.kit.fakes.far_node import RemoteNode
from tests.kit.fakes.peer_nodes import SetClock

__all__ = ["drive_process"]


@contextmanager
def drive_process(
    directory: Path, drive_id: DriveId
) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Serve a new drive from a process of its own; give the process and its address."""
    format_drive(directory, DriveIdentity("c", drive_id, SetClock().now()))
    command = [sys.executable, "-m", __name__, str(directory)]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout is not None
            yield process, process.stdout.readline().strip()
        finally:
            process.kill()


def main() -> None:
    """Serve."""
    drive = PosixDrive.open(
        Path(sys.argv[1]), cluster_id="c", clock=SetClock(), settings=DriveSettings(threads=2)
    )
    with RemoteNode() as node:
        node.drives[drive.drive_id] = drive
        sys.stdout.write(f"{node.address}\n")
        sys.stdout.flush()
        sys.stdin.read()


if __name__ == "__main__":
    main()
