"""The HTTP proxy for outbound calls, chosen by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

HTTPS passes through a CONNECT tunnel, so the proxy sees only the host name. Plain HTTP is sent to the proxy with an absolute URL.
No message contains the value of a variable, because it can hold a password.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
from base64 import b64encode
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import Final
from urllib.parse import unquote_to_bytes, urlsplit

import msgspec

from objstore.outbound.errors import ProxyError, transport_error
from objstore.rpc.tcp import connect

__all__ = ["Proxy", "proxy_for"]

_HEAD_BYTES_MAX: Final = 64 * 1024
_ADDRESS: Final = re.compile(r"(\[[0-9a-f:.]+\]|[a-z0-9_*.-]+)(?::([0-9]{1,5}))?")
_STATUS: Final = re.compile(rb"HTTP/1\.[01] ([0-9]{3})")
_HEAD_END: Final = re.compile(rb"\n\r?\n")
_THIS_MACHINE: Final = ("localhost", "127.0.0.0/8", "::1", "0.0.0.0/32", "::")


class Proxy(msgspec.Struct, frozen=True):
    """A proxy, with the variable that names it and the headers that authenticate to it."""

    variable: str
    host: str
    port: int
    headers: dict[str, str]

    def __repr__(self) -> str:
        return f"the proxy {self.host}:{self.port} from {self.variable}"

    @property
    def header_lines(self) -> str:
        return "".join(f"{name}: {value}\r\n" for name, value in self.headers.items())

    async def connect(self, tunnel_to: str = "") -> socket.socket:
        """Connect to the proxy, or through it to `HOST:PORT`. Raises `ProxyError`. The caller sets the deadline."""
        try:
            connected = await connect(self.host.strip("[]"), self.port)
        except OSError as error:
            raise self.failure(error) from error
        try:
            if tunnel_to:
                await self._open_tunnel(connected, tunnel_to)
        except BaseException:
            connected.close()
            raise
        return connected

    def failure(self, error: Exception) -> ProxyError:
        return ProxyError(str(transport_error(error, str(self))))

    def rejection(self, status: int, destination: str) -> ProxyError:
        step = (
            "check its user name and password"
            if status == 407
            else "allow the host there, or add it to NO_PROXY"
        )
        return ProxyError(f"{self} responded with HTTP {status} for {destination}; {step}")

    async def _open_tunnel(self, connected: socket.socket, destination: str) -> None:
        loop, head = asyncio.get_running_loop(), b""
        request = (
            f"CONNECT {destination} HTTP/1.1\r\nHost: {destination}\r\n{self.header_lines}\r\n"
        )
        try:
            await loop.sock_sendall(connected, request.encode())
            # In TLS the client speaks first, so no bytes of the tunnel can follow the head.
            while not _HEAD_END.search(head) and len(head) < _HEAD_BYTES_MAX:
                if not (data := await loop.sock_recv(connected, _HEAD_BYTES_MAX)):
                    break
                head += data
        except OSError as error:
            raise self.failure(error) from error
        found = _STATUS.match(head)
        if found is None or not _HEAD_END.search(head):
            raise ProxyError(f"{self} did not respond with HTTP")
        if not found[1].startswith(b"2"):
            raise self.rejection(int(found[1]), destination)


def proxy_for(url: str, environ: Mapping[str, str] = os.environ) -> Proxy | None:
    """Return the proxy for an `http` or `https` URL, or None to connect directly. Raises `ProxyError` if it is malformed."""
    parts = urlsplit(url)
    variable, value = _variable(f"{parts.scheme}_proxy", environ)
    if not value:
        return None
    host = (parts.hostname or "").rstrip(".")
    port = parts.port or (443 if parts.scheme == "https" else 80)
    exceptions = re.findall(r"[^\s,;]+", _variable("no_proxy", environ)[1].lower())
    if any(_covers(entry, host, port) for entry in (*_THIS_MACHINE, *exceptions)):
        return None
    return _parse(variable, value)


def _variable(name: str, environ: Mapping[str, str]) -> tuple[str, str]:
    """Return the name and the value. Docker's environment files leave quotes around values."""
    name = name if environ.get(name) else name.upper()
    return name, environ.get(name, "").strip().strip("\"'")


def _covers(entry: str, host: str, port: int) -> bool:
    if found := _ADDRESS.fullmatch(entry):
        if int(found[2] or port) != port:
            return False
        entry = found[1].strip("[]")
    with suppress(ValueError):
        return ip_address(host) in ip_network(entry, strict=False)
    return entry == "*" or f".{host}".endswith("." + entry.lstrip("*").strip("."))


def _parse(variable: str, value: str) -> Proxy:
    rest = re.sub(r"(?i)^http://", "", value)
    login, _, address = rest.rpartition("@")
    found = _ADDRESS.fullmatch(address.lower().removesuffix("/"))
    if "://" in rest or found is None or not _is_valid(found[1], port := int(found[2] or 80)):
        raise ProxyError(
            f"{variable} must look like http://[USER:PASSWORD@]HOST:PORT; SOCKS and TLS to the proxy are not supported"
        )
    secret = unquote_to_bytes(os.fsencode(login if ":" in login else f"{login}:"))
    headers = {"Proxy-Authorization": f"Basic {b64encode(secret).decode()}"} if login else {}
    return Proxy(variable, found[1], port, headers)


def _is_valid(host: str, port: int) -> bool:
    try:
        urlsplit(f"//{host}")
        host.encode("idna")
    except ValueError:
        return False
    return 0 < port < 65536
