"""In-process calls to the node's admin API, which a worker forwards to the main process like any other."""

from __future__ import annotations

import hashlib
import json
from collections.abc import MutableMapping
from typing import Any, Final

from objstore.api.app import Asgi
from objstore.model.errors import Unavailable
from objstore.model.instant import Clock
from objstore.s3.signature.client import ClientSigner
from objstore.service.access.identities import Identities

__all__ = ["read_status"]

_EMPTY_SHA256: Final = hashlib.sha256().hexdigest()


async def read_status(
    endpoints: Asgi, identities: Identities, clock: Clock, region: str, operation: str
) -> Any:
    """Return the response of a GET operation, or None if this node lacks it. The caller must have authorized its client."""
    path = f"/_/api/v1/{operation}"
    root = identities.root
    signer = ClientSigner(
        root.access_key, root.secret_key, region=region, service="s3", now=clock.now()
    )
    signed = {"host": "localhost", "x-amz-date": signer.timestamp}
    signed["authorization"] = signer.authorization("GET", path, "", signed, _EMPTY_SHA256)
    scope = {
        "type": "http",
        "method": "GET",
        "scheme": "http",
        "path": path,
        "raw_path": path.encode(),
        "root_path": "",
        "query_string": b"",
        "headers": [(name.encode(), value.encode()) for name, value in signed.items()],
    }
    sent: list[MutableMapping[str, Any]] = []

    async def receive() -> MutableMapping[str, Any]:
        return {"type": "http.request"}

    async def send(message: MutableMapping[str, Any]) -> None:
        sent.append(message)

    await endpoints(scope, receive, send)
    status = sent[0]["status"]
    if status not in {200, 404}:
        raise Unavailable(f"GET {path} returned status {status}")
    body = b"".join(message.get("body", b"") for message in sent)
    return json.loads(body) if status == 200 else None
