"""A minimal DNS server for test containers: `dns_server.py ADDRESS FILE`.

FILE is a JSON object that maps names to IPv4 addresses, and is read for each query. The server ends with its standard input.
"""

from __future__ import annotations

import json
import select
import socket
import struct
import sys
from pathlib import Path

HEADER_BYTES = 12
TYPE_A = b"\0\1"
NO_ERROR, NO_SUCH_NAME = 0x8580, 0x8583


def respond(query: bytes, records: dict[str, list[str]]) -> bytes:
    labels, end = [], HEADER_BYTES
    while length := query[end]:
        labels.append(query[end + 1 : end + 1 + length].decode().lower())
        end += 1 + length
    found = records.get(".".join(labels), [])
    addresses = found if query[end + 1 : end + 3] == TYPE_A else []
    header = struct.pack("!5H", NO_ERROR if found else NO_SUCH_NAME, 1, len(addresses), 0, 0)
    record = struct.pack("!HHHIH", 0xC000 | HEADER_BYTES, 1, 1, 1, 4)
    answers = b"".join(record + socket.inet_aton(address) for address in addresses)
    return query[:2] + header + query[HEADER_BYTES : end + 5] + answers


def main(address: str, file: str) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((address, 53))
        while sys.stdin not in select.select([server, sys.stdin], [], [])[0]:
            query, client = server.recvfrom(4096)
            try:
                server.sendto(respond(query, json.loads(Path(file).read_text())), client)
            except OSError:  # The client's host is gone.
                continue


if __name__ == "__main__":
    main(*sys.argv[1:])
