"""Authorization of metrics scrapes with the bearer token of `mc admin prometheus generate`: a JWT signed with a secret key."""

from __future__ import annotations

import base64
import hmac
from collections.abc import Callable, MutableMapping
from dataclasses import dataclass
from math import inf
from typing import Any, Final, Literal

import msgspec

from objstore.api.app import Asgi
from objstore.api.body import Receive
from objstore.api.edge import Edge
from objstore.api.pipeline import Pipeline
from objstore.api.respond import Send, send_reply
from objstore.iam.authorization.denials import ActionDenial
from objstore.iam.authorization.permission import question_of
from objstore.iam.authorization.resources import ANY_RESOURCE
from objstore.iam.call import IamCall, Origin
from objstore.iam.parameters import Parameters
from objstore.iam.state.records import account_named
from objstore.model import errors
from objstore.model.instant import MS_PER_SECOND
from objstore.policy.decision import decide
from objstore.s3.errors import error_reply
from objstore.service.access.identities import ROOT

__all__ = ["ScrapeGate", "verify_token"]

_ACTION: Final = "objstore:GetMetrics"
_ADVICE: Final = "Metrics need the bearer token of `mc admin prometheus generate`."


class _Header(msgspec.Struct):
    alg: Literal["HS256", "HS384", "HS512"]


class _Claims(msgspec.Struct):
    iss: Literal["prometheus"]
    sub: str
    exp: float = inf
    nbf: float = 0


def verify_token(token: bytes, secret_of: Callable[[str], str | None], now_s: float) -> str:
    """Return the access key of a valid token. PyJWT is not used, because it objects to keys as short as most secret keys."""
    try:
        head, body, signature = (base64.urlsafe_b64decode(one + b"==") for one in token.split(b"."))
        digest = msgspec.json.decode(head, type=_Header).alg.replace("HS", "sha")
        claims = msgspec.json.decode(body, type=_Claims)
    except (ValueError, RecursionError, msgspec.DecodeError):
        raise errors.AccessDenied(_ADVICE) from None
    if (secret := secret_of(claims.sub)) is None:
        raise errors.InvalidAccessKeyId(aws_access_key_id=claims.sub)
    expected = hmac.digest(secret.encode(), token.rpartition(b".")[0], digest)
    if not hmac.compare_digest(signature, expected):
        raise errors.SignatureDoesNotMatch(aws_access_key_id=claims.sub)
    if not claims.nbf <= now_s < claims.exp:
        raise errors.AccessDenied("The bearer token has expired, or is not valid yet.")
    return claims.sub


@dataclass(frozen=True)
class ScrapeGate:
    """The ASGI application in front of `/_/metrics` and MinIO's metrics paths."""

    edge: Edge
    pipeline: Pipeline
    s3: Asgi
    endpoints: Asgi
    protected: str
    """The setting `metrics_auth`."""

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        app, is_minio = self.endpoints, scope["path"].startswith("/minio/")
        token = dict(scope["headers"]).get(b"authorization", b"").partition(b" ")[2]
        if self.protected == "all" or (self.protected == "minio" and is_minio):
            try:
                if is_minio and not token and await self.edge.registry.find("minio"):
                    app = self.s3
                else:
                    await self._authorize(scope, token.strip())
            except errors.ObjstoreError as error:
                id_, host_id = self.pipeline.next_request_id(), self.pipeline.host_id
                reply = error_reply(error, resource=scope["path"], request_id=id_, host_id=host_id)
                self.edge.observer.request_refused("GetMetrics", id_, reply.status, error)
                envelope = self.pipeline.envelope(id_)
                await send_reply(send, reply, envelope, is_head=scope["method"] == "HEAD")
                return
        await app(scope, receive, send)

    async def _authorize(self, scope: MutableMapping[str, Any], token: bytes) -> None:
        identities, now = self.edge.identities, self.edge.clock.now()
        key = verify_token(token, identities.secret_of, now / MS_PER_SECOND)
        if identities.fixed_secret(key) is None:  # Root can still scrape a node that is cut off.
            await self.pipeline.ensure_current()
            verify_token(token, identities.secret_of, now / MS_PER_SECOND)
        caller, origin = identities.caller_of(key), Origin.of(scope, self.edge.region)
        call = IamCall(caller, Parameters({}), now, origin, alias="admin:prometheus")
        question = question_of(call, _ACTION, ANY_RESOURCE)
        if not (decision := decide(question, caller.rights(account_named(ROOT)))).is_allowed:
            raise errors.AccessDenied from ActionDenial(caller, _ACTION, "*", decision)
