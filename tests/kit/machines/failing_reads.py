"""A failed filesystem, as the code in this process sees it: `stat` works, but no file can be read."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

__all__ = ["failing_reads"]


@contextmanager
def failing_reads(directory: Path) -> Iterator[None]:
    """Make `Path.read_bytes` fail with EIO within a directory."""
    read_bytes = Path.read_bytes

    def read(path: Path) -> bytes:
        if path.absolute().is_relative_to(directory):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return read_bytes(path)

    with patch.object(Path, "read_bytes", read):
        yield
