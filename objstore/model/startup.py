"""The error that stops a start or a command, with its causes and the next step.

It is not an S3 error and never leaves the machine. The command line prints it and exits with code 2.
"""

from __future__ import annotations

from typing import Final

__all__ = ["EXIT_STARTUP_ERROR", "FAILED_DRIVE_STEP", "REQUIRES_TLS", "StartupError"]

EXIT_STARTUP_ERROR: Final = 2
FAILED_DRIVE_STEP: Final = (
    "check the drive and `dmesg`, repair its filesystem, and mount it again; "
    "if it is permanently lost and had the only catalog, restore the store from a backup"
)
REQUIRES_TLS: Final = "This port speaks https"
"""How a server's response begins if a request came without TLS. The commands recognize it, also from older releases."""


class StartupError(Exception):
    """A failure to start the server or run a command. `causes` gives the reasons and `next_step` the remedy."""

    def __init__(self, *causes: str, next_step: str = "") -> None:
        super().__init__("; ".join(causes))
        self.causes = causes
        self.next_step = next_step

    def __str__(self) -> str:
        lines = [*self.causes, *([self.next_step] if self.next_step else [])]
        return "\n".join(lines)
