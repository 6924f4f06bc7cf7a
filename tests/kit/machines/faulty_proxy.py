"""A TCP proxy on the loopback interface that replaces some HTTP responses with 500."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress
from socketserver import ThreadingTCPServer
from typing import Any, Self
from urllib.parse import urlsplit

__all__ = ["FaultyProxy"]

_BODY = b"<Error><Code>InternalError</Code><Message>Injected.</Message></Error>"
_ERROR = b"HTTP/1.1 500 Error\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(_BODY)
_REQUEST = (b"GET /", b"HEAD /", b"PUT /", b"POST /", b"DELETE /")


class FaultyProxy(ThreadingTCPServer):
    """Fails every `every`th request, in turn before and after the server has carried it out. 0 fails none.

    It does not parse HTTP, and relies on clients that send one request at a time.
    """

    daemon_threads = True
    request_queue_size = 256

    def __init__(self, url: str, every: int) -> None:
        super().__init__(("127.0.0.1", 0), self._serve)
        self.endpoint_url = f"http://127.0.0.1:{self.server_address[1]}"
        self.every = every
        self.requests = self.faults = 0
        self._port = urlsplit(url).port

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.05,)).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def _serve(self, client: socket.socket, *_: object) -> Any:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._port)) as server:
            for one in (client, server):
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            error = bytearray()
            responses = threading.Thread(target=_respond, args=(server, client, error), daemon=True)
            responses.start()
            with suppress(OSError):
                self._forward(client, server, error)
            server.shutdown(socket.SHUT_RDWR)
            responses.join()

    def _forward(self, client: socket.socket, server: socket.socket, error: bytearray) -> None:
        while data := client.recv(1 << 16):
            if data.startswith(_REQUEST):
                self.requests += 1
                if self.every and self.requests % self.every == 0:
                    self.faults += 1
                    error += _ERROR if data.startswith(b"HEAD") else _ERROR + _BODY
                    if self.faults % 2:
                        return
            server.sendall(data)


def _respond(server: socket.socket, client: socket.socket, error: bytearray) -> None:
    with suppress(OSError):
        while (data := server.recv(1 << 16)) and not error:
            client.sendall(data)
    with suppress(OSError):
        client.sendall(error)
        client.shutdown(socket.SHUT_WR)
