"""Tracking of a running server's data files: which were created since a given moment, and whether they are deleted again.

Deletion runs in the background, including for earlier tests on the same server, so files that existed at the start may vanish at
any time. Only new files are checked, and they get a bounded time to disappear.
"""

from __future__ import annotations

from objstore.testing.server import S3Server
from tests.kit.waiting import wait_until

__all__ = ["NewFiles", "data_files"]


def data_files(server: S3Server) -> set[str]:
    """Return the data files of the server, each as directory and place in it, without those in the trash."""
    return {
        f"{root}/{path.relative_to(root)}"
        for root in server.directories
        for folder in ("shards", "tmp")
        for path in (root / folder).rglob("*")
        if path.is_file()
    }


class NewFiles:
    """The data files of a server that were not there when this was made."""

    def __init__(self, server: S3Server) -> None:
        self._server = server
        self._before = data_files(server)

    def paths(self) -> set[str]:
        """Return the new files that are there now."""
        return data_files(self._server) - self._before

    def wait_for_some(self) -> None:
        wait_until(self.paths, "a new file")

    def wait_until_gone(self, why: str) -> None:
        wait_until(self.paths, why, accept=lambda paths: not paths)
