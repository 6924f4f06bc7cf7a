"""Non-blocking output that tolerates a closed terminal or pipe, a full disk and a stalled reader.

The reader of a pipe or terminal can stall without closing it, for example when a log collector hangs or a user types Ctrl-S. A
blocking write would then stop the whole process. So a write waits once, briefly. After that, lines are dropped until the reader
resumes.
"""

from __future__ import annotations

import errno
import os
import stat
from typing import IO, Final

from objstore.operating_system import machine

__all__ = ["NonBlockingOutput"]

PATIENCE_MS: Final = 250
"""A reader that is only slow loses nothing."""
PIECE_CHARS: Final = 1_000
"""A pipe that takes anything takes 4,096 bytes at once (pipe(7)), and a letter has four at most."""
_READER_GONE: Final = frozenset({errno.EIO, errno.EPIPE})


class NonBlockingOutput:
    """A text stream whose writes never raise and drop lines instead of blocking."""

    def __init__(self, stream: IO[str]) -> None:
        self._stream = stream
        self._patience_ms = PATIENCE_MS
        self._pipe = _pipe_of(stream)

    def write(self, text: str) -> int:
        """Write what can be written; letters that the locale lacks, as their numbers."""
        if self._pipe is None:
            self._write(text)
            return len(text)
        for start in range(0, len(text), PIECE_CHARS):
            if not machine.wait_writable(self._pipe, self._patience_ms):
                self._patience_ms = 0
                break
            self._patience_ms = PATIENCE_MS
            self._write(text[start : start + PIECE_CHARS])
            self.flush()
        return len(text)

    def flush(self) -> None:
        try:
            self._stream.flush()
        except OSError as error:
            self._let_go(error)

    def _write(self, text: str) -> None:
        try:
            self._stream.write(text)
        except UnicodeEncodeError as error:
            self._write(text.encode(error.encoding, "backslashreplace").decode(error.encoding))
        except OSError as error:
            self._let_go(error)

    def _let_go(self, error: OSError) -> None:
        """Let the descriptor lead nowhere where its reader is gone for good; a full disk may have room again."""
        descriptor = self._stream.fileno()
        if error.errno in _READER_GONE and not stat.S_ISREG(os.fstat(descriptor).st_mode):
            nowhere = os.open(os.devnull, os.O_WRONLY)
            os.dup2(nowhere, descriptor)
            os.close(nowhere)


def _pipe_of(stream: IO[str]) -> int | None:
    """Return the descriptor of a stream that can stall; None for a file, which cannot."""
    try:
        descriptor = stream.fileno()
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            return None
    except (OSError, ValueError):  # closed, or no file at all
        return None
    return descriptor
