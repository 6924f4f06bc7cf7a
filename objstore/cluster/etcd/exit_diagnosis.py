"""What an etcd says before it ends: why, and whether what it has on its drive is of any use. Pure.

etcd writes one JSON document a line, and where it gives up, pages of its own calls after it. Only the document that names the
cause is for people. A log that was put back from a backup, or damaged by a power failure, makes it end so with every start.
"""

from __future__ import annotations

from collections import deque
from typing import Final

import msgspec

__all__ = ["ExitDiagnosis"]

_LINES_MAX: Final = 5
_OF_DATA: Final = ("wal: ", "walpb: ", "snap: ", "crc mismatch")
_OF_ROOM: Final = "no space left"


class _Line(msgspec.Struct, frozen=True):
    """A line of etcd's log, as far as it tells why."""

    level: str = ""
    msg: str = ""
    error: str = ""


class ExitDiagnosis:
    """Hears all lines, and keeps what matters."""

    def __init__(self) -> None:
        self._last: deque[str] = deque(maxlen=_LINES_MAX)
        self._end = _Line()

    def hear(self, line: bytes) -> None:
        """Take the next line."""
        self._last.append(line.decode("utf-8", "replace"))
        try:
            told = msgspec.json.decode(line, type=_Line)
        except msgspec.DecodeError:
            return
        if told.level in {"fatal", "panic"}:
            self._end = told

    @property
    def cause(self) -> str:
        """Why it ended, as far as it said so."""
        if self._end.msg:
            return ": ".join(filter(None, (self._end.msg, self._end.error)))
        return " | ".join(self._last)

    @property
    def data_is_useless(self) -> bool:
        """Tell whether it gave up because of what it has: damaged, or older than what the others remember of it."""
        if _OF_ROOM in self.cause:
            return False
        return self._end.level == "panic" or any(sign in self.cause for sign in _OF_DATA)
