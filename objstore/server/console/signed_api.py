"""The admin API on the S3 port, below `/_/api/`, authenticated with Signature Version 4."""

from __future__ import annotations

from functools import partial

from starlette.requests import Request
from starlette.routing import Mount
from starlette.types import ASGIApp

from objstore.admin.api import AdminApi
from objstore.admin.body import read_body
from objstore.admin.errors import ConsoleError
from objstore.admin.principal import AdminPrincipal
from objstore.api.edge import Edge
from objstore.console import API_PATH
from objstore.console.middleware import ConsoleMiddleware
from objstore.s3.signature import SignedParts

__all__ = ["signed_api"]


def signed_api(edge: Edge, api: AdminApi) -> ASGIApp:
    """Return the application."""
    return ConsoleMiddleware(Mount(API_PATH.decode(), api.app(partial(_authenticate, edge))))


async def _authenticate(edge: Edge, request: Request) -> AdminPrincipal:
    scope, now = request.scope, edge.clock.now()
    parts = SignedParts(request.method, scope["raw_path"], scope["query_string"], scope["headers"])
    proof = edge.authenticator.authenticate_read(parts, await read_body(request), now=now)
    if proof is None:
        raise ConsoleError(403, "AccessDenied", "Sign the request with Signature Version 4 for s3.")
    if proof.session_token is None:
        caller = edge.identities.caller_of(proof.access_key)
    else:
        caller = edge.identities.session_of(proof.access_key, proof.session_token, now)
    return AdminPrincipal(caller, edge.clock.now(), scope, edge.region)
