"""A minimal SMTP server over TLS for test containers: `mail_server.py ADDRESS CERT KEY USER PASSWORD FOLDER`.

It listens on port 465, and saves each message as a numbered file in FOLDER. It creates FOLDER when it listens, and ends with its
standard input.
"""

from __future__ import annotations

import base64
import itertools
import socketserver
import ssl
import sys
import threading
from pathlib import Path


def main(address: str, cert: str, key: str, user: str, password: str, folder: str) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(cert, key)
    login = b"AUTH PLAIN " + base64.b64encode(f"\0{user}\0{password}".encode())
    numbers = itertools.count()

    def save(envelope: list[bytes], lines) -> None:
        body = itertools.takewhile(lambda line: line != b".\r\n", lines)
        new = Path(folder, f"{next(numbers):04}.part")
        new.write_bytes(b"".join([*envelope, *(line.removeprefix(b".") for line in body)]))
        new.rename(new.with_suffix(".txt"))

    def serve(connection, *_) -> None:
        with context.wrap_socket(connection, server_side=True) as tls, tls.makefile("rb") as lines:
            tls.sendall(b"220 ready\r\n")
            is_authenticated, envelope = False, []
            for line in lines:
                reply = b"250 OK"
                if line.startswith(b"EHLO"):
                    reply = b"250-hello\r\n250 AUTH PLAIN"
                elif line.strip() == login:
                    is_authenticated, reply = True, b"235 OK"
                elif not is_authenticated:
                    reply = b"530 authentication required"
                elif line.startswith(b"DATA"):
                    tls.sendall(b"354 continue\r\n")
                    save(envelope, lines)
                else:
                    envelope.append(line)
                tls.sendall(reply + b"\r\n")

    with socketserver.TCPServer((address, 465), serve) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        Path(folder).mkdir()
        sys.stdin.read()


if __name__ == "__main__":
    main(*sys.argv[1:])
