"""Detection and reloading of renewed certificate files. Kubernetes replaces them in a running container without a signal."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import structlog

from objstore.config.settings import Settings
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.server.http.tls import expiry_notice, expiry_s, reload_tls

__all__ = ["FilesSeen", "reload_certificate", "see_files", "watch_files"]

FilesSeen = tuple[tuple[int, int, int] | None, ...]
"""The inode, modification time and size of each file; None for a missing one."""
LOOK_EVERY_S: Final = 60.0
_log = structlog.get_logger("objstore.serve")


def see_files(files: Sequence[Path]) -> FilesSeen:
    """Return the state of the files, following symbolic links. Blocks."""
    return tuple(map(_see, files))


async def watch_files(
    files: Sequence[Path],
    known: FilesSeen,
    on_change: Callable[[], None],
    *,
    every_s: float = LOOK_EVERY_S,
) -> None:
    """Call `on_change` whenever a file changes, until cancelled.

    If the certificate and the key are replaced one after the other, it is called for each.
    """
    while files:
        await asyncio.sleep(every_s)
        seen = await asyncio.to_thread(see_files, files)
        if seen != known:
            known = seen
            on_change()


def _see(file: Path) -> tuple[int, int, int] | None:
    try:
        status = file.stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size


def reload_certificate(tls: ssl.SSLContext | None, settings: Settings) -> None:
    """Read the certificate again. If the new one cannot be used, the current one stays."""
    cert, key = settings.listen.tls_cert, settings.listen.tls_key
    if tls is None or cert is None or key is None:
        return
    try:
        reload_tls(tls, cert, key)
    except StartupError as error:
        _log.error("certificate_kept", cause=str(error))
    else:
        notice = expiry_notice(expiry_s(tls), SystemClock().now())
        _log.info("certificate_reloaded", file=str(cert), **({"notice": notice} if notice else {}))
