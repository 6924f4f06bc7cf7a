"""An HTTP proxy on loopback that demands a password, and connects every host name to its port on 127.0.0.1."""

from __future__ import annotations

import select
import socket
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

LOGIN = "ann:proxy%40secret"


@contextmanager
def serving(handler: type[BaseHTTPRequestHandler]) -> Iterator[int]:
    """Run an HTTP server in threads, and yield its port."""
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


class ForwardProxy(BaseHTTPRequestHandler):
    """Serves one request or tunnel for each connection."""

    rbufsize = 0

    def relay(self) -> None:
        if (
            self.headers["Proxy-Authorization"]
            != f"Basic {b64encode(b'ann:proxy@secret').decode()}"
        ):
            self.rfile.read(int(self.headers["Content-Length"] or 0))
            self.send_error(407)
            return
        del self.headers["Proxy-Authorization"]
        url = urlsplit(f"//{self.path}" if self.command == "CONNECT" else self.path)
        with suppress(OSError), socket.create_connection(("127.0.0.1", url.port)) as server:
            if self.command == "CONNECT":
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            else:
                path = self.path.removeprefix(f"http://{url.netloc}")
                lines = "".join(f"{name}: {value}\r\n" for name, value in self.headers.items())
                server.sendall(
                    f"{self.command} {path} HTTP/1.1\r\n{lines}Connection: close\r\n\r\n".encode()
                )
            other = {server: self.connection, self.connection: server}
            while data := (ready := select.select(other, [], [])[0][0]).recv(65536):
                other[ready].sendall(data)

    do_CONNECT = do_GET = do_HEAD = do_POST = do_PUT = relay  # noqa: N815 - the names of http.server
