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
"""The pattern of an optional region in a host name, such as `.eu-west-1` or `-eu-west-1`."""
_HOST_NAMES: Final = (_DOMAIN, "localhost", "localstack", "host.docker.internal")
"""The names under which clients reach LocalStack, also from other containers."""
_ANY_HOST_NAME: Final = "|".join(re.escape(name) for name in _HOST_NAMES)
_S3_HOST: Final = re.compile(
    rf"(?:(.+\.)?s3(?:\.dualstack)?|iam|sts){_REGION}\.(?:{_ANY_HOST_NAME})"
)
"""Matches LocalStack's host names for S3, IAM and STS. The group captures the bucket and its dot, if there is one."""
_WEBSITE_HOST: Final = re.compile(rf"\.s3-website{_REGION}\.{re.escape(_DOMAIN)}".encode())
"""Matches the part of a website's host name that follows the bucket."""
_SERVICES: Final = ("iam", "s3", "sts")
_STAGES: Final = {"BOOT": True, "START": True, "READY": True, "SHUTDOWN": False}
"""LocalStack's initialization stages, and whether each is complete in a running server."""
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
"""The JSON response for the path of each probe."""

_original_without_port = hosts._without_port  # noqa: SLF001 - every reading of a host starts there


def with_localstack_hosts(listen: ListenSettings) -> ListenSettings:
    """Return the settings with LocalStack's domains added, and patch this process to ignore the region in its host names.

    The patch is needed because a configured domain cannot stand for every region.
    """
    hosts._without_port = _normalized_host  # noqa: SLF001 - see above
    domains = (*listen.domains, f"s3.{_DOMAIN}", _DOMAIN)
    websites = (*listen.website_domains, f"s3-website.{_DOMAIN}")
    return replace(
        listen,
        domains=tuple(dict.fromkeys(domains)),
        website_domains=tuple(dict.fromkeys(websites)),
    )


def _normalized_host(host: str) -> str:
    """Return a Host header without its port, and with any LocalStack name reduced to `[BUCKET.]s3.localhost.localstack.cloud`."""
    name = _original_without_port(host)
    match = _S3_HOST.fullmatch(name)
    if match is None:
        return name
    bucket_prefix = match[1] or ""
    return f"{bucket_prefix}s3.{_DOMAIN}"


class LocalStackApp:
    """An ASGI application that responds to LocalStack's probes, and passes all other requests to the node.

    It serves only once the node is ready, so the responses are constant.
    """

    def __init__(self, node: Node, listen: ListenSettings) -> None:
        self._node = node
        self._host_names = host_names(listen, machine=socket.gethostname())

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        """Respond to a probe, or pass the request to the node. A website's host name loses its region first."""
        headers = dict(scope["headers"])
        host = headers.get(b"host", b"")
        if b".s3-website" in host:
            # The header may change, because requests for websites are not signed.
            headers[b"host"] = _WEBSITE_HOST.sub(f".s3-website.{_DOMAIN}".encode(), host)
            scope["headers"] = [
                (name, headers[name] if name == b"host" else value)
                for name, value in scope["headers"]
            ]
        method = scope["method"]
        path = scope["raw_path"].removesuffix(b"/")
        if path in _PROBES and await self._is_probe(method, path, headers):
            await _send_json(send, _PROBES[path], is_head=method == "HEAD")
        else:
            await self._node.app(scope, receive, send)

    async def _is_probe(self, method: str, path: bytes, headers: dict[bytes, bytes]) -> bool:
        """Return whether a request for a probe's path is a probe, and not an S3 request for a bucket or key of that name."""
        host_header = headers.get(b"host", b"").decode("latin-1")
        host = hosts.read_host(host_header, self._host_names)
        if method not in {"GET", "HEAD"} or host.bucket is not None:
            return False
        if path != _OLD_HEALTH:
            return True
        # "health" is a valid bucket name, so a signed request or an existing bucket takes precedence.
        if b"authorization" in headers:
            return False
        registry = self._node.setup_runner().store.registry
        return await registry.find(BucketName("health")) is None


async def _send_json(send: Send, document: object, *, is_head: bool) -> None:
    """Send a 200 response with a JSON document. The response to HEAD has the same headers and no body."""
    body = json.dumps(document).encode() + b"\n"
    headers = [(b"Content-Type", b"application/json"), (b"Content-Length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": b"" if is_head else body})
