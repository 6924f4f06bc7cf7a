"""The ASGI application of the console port: routes and the checks that precede them.

An unknown path gets a 404 and never the page, so that a script can tell when a module is gone.
"""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Mount, Router, request_response
from starlette.types import ASGIApp, Receive, Scope, Send

from objstore.admin.api import AdminApi
from objstore.admin.connection import host_name, last_header
from objstore.admin.principal import AdminPrincipal
from objstore.admin.routing import MethodRoute, strict_router
from objstore.console.assets import Assets, compressed
from objstore.console.middleware import ConsoleMiddleware
from objstore.console.origin_checks import require_known_host, require_own_origin, require_page
from objstore.console.preview import ViewRoute
from objstore.console.s3_route import AsCaller, S3Route
from objstore.console.session import Sessions
from objstore.console.zip_route import ZipRoute
from objstore.s3.signature import is_presigned
from objstore.s3.syntax.xml import escape_text

__all__ = ["console_app"]


def console_app(
    sessions: Sessions, api: AdminApi, s3: AsCaller, zips: ZipRoute, *, s3_port: int, is_dev: bool
) -> ASGIApp:
    async def authenticate(request: Request) -> AdminPrincipal:
        require_own_origin(request)
        require_page(request)
        return (await sessions.require(request)).principal

    openid = [
        MethodRoute("GET", "/start", sessions.openid_start),
        MethodRoute("GET", "/callback", sessions.openid_callback),
    ]
    router = Router(
        [
            Mount("/session/openid", strict_router(openid, "Unknown OIDC sign-in route.")),
            MethodRoute("GET", "/oauth_callback/", _minio_callback),
            Mount("/session", request_response(sessions.endpoint)),
            Mount("/api", api.app(authenticate)),
            Mount("/s3", S3Route(sessions, s3)),
            Mount("/view", ViewRoute(sessions, s3)),
            Mount("/zip", zips),
        ],
        redirect_slashes=False,
        default=compressed(Assets(reload=is_dev)),
    )

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        if is_dev:
            require_known_host(request)
        target = _wrong_port(request, s3_port) if _is_signed(request) else router
        await target(scope, receive, send)

    return ConsoleMiddleware(app)


async def _minio_callback(request: Request) -> Response:
    """Accept the redirect URI of MinIO's console, which is registered at the OIDC provider."""
    return RedirectResponse(f"session/openid/callback?{request.query_params}", 303)


def _is_signed(request: Request) -> bool:
    authorization = last_header(request, "authorization") or ""
    return authorization.startswith(("AWS4-", "AWS ")) or is_presigned(request.query_params)


def _wrong_port(request: Request, s3_port: int) -> Response:
    """Point an S3 client to the S3 port. Clients display a message only if it comes as an S3 error."""
    name = host_name(request)
    host = f"[{name}]" if ":" in name else name
    url = f"{request.scope['scheme']}://{host}:{s3_port}"
    message = escape_text(f"This is the web console. S3 is served at {url}")
    document = (
        '<?xml version="1.0" encoding="UTF-8"?>\n'
        f"<Error><Code>InvalidRequest</Code><Message>{message}</Message></Error>"
    )
    return Response(document, 400, media_type="application/xml")
