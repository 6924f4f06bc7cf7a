"""The admin API for programs: on the port of S3, below `/_/api/`, who asks is who signed."""

from __future__ import annotations

from typing import Any

from objstore.api.edge import Edge
from objstore.console import API_PATH
from objstore.console.admin.api import AdminApi, told
from objstore.console.answers import Refusal, send_reply
from objstore.console.principal import AdminPrincipal
from objstore.console.request import Request
from objstore.model.errors import ObjstoreError
from objstore.policy.caller import Caller
from objstore.s3.signature import SignedParts

__all__ = ["SignedApi"]


class SignedApi:
    """ASGI application that verifies a signature and asks the API."""

    def __init__(self, edge: Edge, api: AdminApi) -> None:
        self._edge = edge
        self._api = api

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        """Answer one request."""
        request = Request(scope, receive, send)
        try:
            caller = await self._caller(request)
            asker = AdminPrincipal(caller, self._edge.clock.now(), scope, self._edge.region)
            path = request.path.removeprefix(API_PATH.decode())
            reply = await self._api.answer(request, path, asker)
        except Refusal as refusal:
            reply = refusal.reply()
        except ObjstoreError as error:
            reply = told(error)
        await send_reply(request.send, reply, is_head=request.method == "HEAD")

    async def _caller(self, request: Request) -> Caller:
        """Return who signed. Raises `Refusal`, and what the signature is refused for."""
        scope, now = request.scope, self._edge.clock.now()
        parts = SignedParts(
            request.method, scope["raw_path"], scope["query_string"], scope["headers"]
        )
        body = await request.body()
        proof = self._edge.authenticator.authenticate_read(parts, body, now=now)
        if proof is None:
            raise Refusal(403, "AccessDenied", "Sign the request with Signature Version 4 for s3.")
        identities = self._edge.identities
        if proof.session_token is None:
            return identities.caller_of(proof.access_key)
        return identities.session_of(proof.access_key, proof.session_token, now)
