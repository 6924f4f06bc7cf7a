"""Exit diagnosis for etcd: finds in its log why it exited and whether its data is still usable. Pure.

etcd logs one JSON document per line, followed by pages of stack traces after a fatal error. Only the document that names the
cause is useful to an operator. If etcd's write-ahead log was restored from a backup or damaged by a power failure, etcd exits
this way on every start.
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
    """Reads the log lines of an etcd process and keeps those that explain its exit."""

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
