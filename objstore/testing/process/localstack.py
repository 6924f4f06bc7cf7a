"""LocalStack's health probes and host names, which a throwaway server answers so that it can take LocalStack's place."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import MutableMapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from objstore import __version__
from objstore.config.addresses import host_names
from objstore.config.settings import ListenSettings
from objstore.model.names import BucketName
from objstore.s3.routing import hosts

if TYPE_CHECKING:
    from objstore.api.body import Receive
    from objstore.api.respond import Send
    from objstore.server.node import Node

__all__ = ["READY_LINE", "LocalStackApp", "with_localstack_hosts"]

READY_LINE: Final = "Ready."
"""The line in LocalStack's output for which Testcontainers waits."""
_DOMAIN: Final = "localhost.localstack.cloud"
_REGION: Final = r"(?:[.-][a-z]{2}(?:-[a-z]+)+-[0-9]+)?"
_END: Final = rf"{_REGION}\.{re.escape(_DOMAIN)}"
_MACHINES: Final = (_DOMAIN, "localhost", "localstack", "host.docker.internal")
"""The names under which clients reach LocalStack, also from other containers."""
_S3_HOST: Final = re.compile(
    rf"(?:(.+\.)?s3(?:\.dualstack)?|iam|sts){_REGION}\.(?:{'|'.join(map(re.escape, _MACHINES))})"
)
_WEBSITE_HOST: Final = re.compile(rf"\.s3-website{_END}".encode())
_SERVICES: Final = ("iam", "s3", "sts")
_STAGES: Final = {"BOOT": True, "START": True, "READY": True, "SHUTDOWN": False}
_INFO: Final = {"edition": "objstore", "version": __version__}
_HEALTH: Final = {
    "services": dict.fromkeys(_SERVICES, "running"),
    # LocalStack calls a service "available" until its first use, and scripts search the response for either word.
    "supported": dict.fromkeys(_SERVICES, "available"),
    "features": {"initScripts": "initialized"},
    **_INFO,
}
_OLD_HEALTH: Final = b"/health"
"""The path before LocalStack 2. A bucket of that name takes precedence."""
_PROBES: Final[dict[bytes, object]] = {
    _OLD_HEALTH: _HEALTH,
    b"/_localstack/health": _HEALTH,
    b"/_localstack/info": _INFO,
    b"/_localstack/init": {"completed": _STAGES, "scripts": []},
    **{
        f"/_localstack/init/{stage.lower()}".encode(): {"completed": is_done, "scripts": []}
        for stage, is_done in _STAGES.items()
    },
}

_without_port = hosts._without_port  # noqa: SLF001 - every reading of a host starts there


def with_localstack_hosts(listen: ListenSettings) -> ListenSettings:
    """Add LocalStack's domains. A domain cannot stand for every region, so this process is patched to ignore the region."""
    hosts._without_port = _without_region  # noqa: SLF001 - see above
    domains = (*listen.domains, f"s3.{_DOMAIN}", _DOMAIN)
    websites = (*listen.website_domains, f"s3-website.{_DOMAIN}")
    return replace(
        listen,
        domains=tuple(dict.fromkeys(domains)),
        website_domains=tuple(dict.fromkeys(websites)),
    )


def _without_region(host: str) -> str:
    found = _S3_HOST.fullmatch(name := _without_port(host))
    return f"{found[1] or ''}s3.{_DOMAIN}" if found else name


class LocalStackApp:
    """Answers the probes, and passes all other requests to the node. It serves only once the node is ready."""

    def __init__(self, node: Node, listen: ListenSettings) -> None:
        self._node = node
        self._names = host_names(listen, machine=socket.gethostname())

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        headers = dict(scope["headers"])
        host, path = headers.get(b"host", b""), scope["raw_path"].removesuffix(b"/")
        if b".s3-website" in host:  # Requests for websites are not signed.
            headers[b"host"] = _WEBSITE_HOST.sub(f".s3-website.{_DOMAIN}".encode(), host)
            scope["headers"] = [
                (name, headers[name] if name == b"host" else value)
                for name, value in scope["headers"]
            ]
        if path not in _PROBES or not await self._is_probe(scope["method"], path, headers):
            await self._node.app(scope, receive, send)
            return
        body = json.dumps(_PROBES[path]).encode() + b"\n"
        head = [(b"Content-Type", b"application/json"), (b"Content-Length", b"%d" % len(body))]
        await send({"type": "http.response.start", "status": 200, "headers": head})
        await send({"type": "http.response.body", "body": body * (scope["method"] == "GET")})

    async def _is_probe(self, method: str, path: bytes, headers: dict[bytes, bytes]) -> bool:
        host = hosts.read_host(headers.get(b"host", b"").decode("latin-1"), self._names)
        if method not in {"GET", "HEAD"} or host.bucket is not None:
            return False
        if path != _OLD_HEALTH:
            return True
        if b"authorization" in headers:
            return False
        return not await self._node.setup_runner().store.registry.find(BucketName("health"))
