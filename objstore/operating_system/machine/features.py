"""The optional features of Linux that this machine lacks. The package docstring lists the fallbacks."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from objstore.operating_system.machine.files import DIRECT, READ_AT_ONCE
from objstore.operating_system.machine.space import FALLOCATE

__all__ = ["LACKING"]

LACKING: Final = tuple(
    name
    for name, is_there in {
        "RWF_NOWAIT": READ_AT_ONCE is not None,
        "memfd_create": hasattr(os, "memfd_create"),
        "posix_fallocate": hasattr(os, "posix_fallocate"),
        "fallocate": FALLOCATE is not None,
        "O_TMPFILE": hasattr(os, "O_TMPFILE"),
        "O_DIRECT": DIRECT is not None,
        "/proc": Path("/proc/self/fd").is_dir(),
    }.items()
    if not is_there
)
