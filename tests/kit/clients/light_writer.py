"""An asyncio client for small PUTs that needs far less CPU time than an SDK."""

from __future__ import annotations

import asyncio
import re
from urllib.parse import urlsplit

from objstore.testing.raw_client import RawCall, RawClient

_LENGTH = re.compile(rb"(?i)\r\ncontent-length: *(\d+)")


class LightWriter:
    """One keep-alive connection, which it opens again after a failure."""

    def __init__(self, url: str, access_key: str, secret_key: str) -> None:
        self._signer = RawClient("127.0.0.1", urlsplit(url).port or 80, access_key, secret_key)
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def put(self, path: str, body: bytes) -> bool:
        """Return whether the write was acknowledged. If not, its outcome is unknown."""
        call = self._signer.signed(RawCall("PUT", path, body=body))
        headers = "".join([f"{name}: {value}\r\n" for name, value in call.headers])
        request = f"PUT {path} HTTP/1.1\r\n{headers}content-length: {len(body)}\r\n\r\n".encode()
        try:
            if self._streams is None:
                self._streams = await asyncio.open_connection("127.0.0.1", self._signer.port)
            reader, writer = self._streams
            writer.write(request + body)
            head = await reader.readuntil(b"\r\n\r\n")
            if length := _LENGTH.search(head):
                await reader.readexactly(int(length[1]))
        except (OSError, EOFError):
            self.close()
            return False
        return head.startswith(b"HTTP/1.1 200")

    def close(self) -> None:
        if self._streams is not None:
            self._streams[1].close()
        self._streams = None
