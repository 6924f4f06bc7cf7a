"""Assembly of the console and the admin API from a node's services."""

from __future__ import annotations

from asyncio import sleep
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Final

from starlette.requests import HTTPConnection, Request
from starlette.routing import Mount
from starlette.types import ASGIApp, Receive, Scope, Send

from objstore import __version__
from objstore.admin.access.access_keys import AccessKeysApi
from objstore.admin.access.iam import iam_operations
from objstore.admin.access.policies import PolicyViews
from objstore.admin.access.shares import ShareViews
from objstore.admin.api import AdminApi
from objstore.admin.body import read_body
from objstore.admin.buckets.change_feed import ChangeFeedApi
from objstore.admin.buckets.lifecycle import LifecyclePreviews
from objstore.admin.buckets.listing import BucketViews
from objstore.admin.buckets.reports import ReportsApi
from objstore.admin.connection import host_name
from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.protection.snapshot_schedules import SnapshotSchedulesApi
from objstore.admin.protection.snapshots import SnapshotsApi
from objstore.admin.replication.status import BucketReplicationApi
from objstore.admin.replication.verify import ReplicationVerifyApi
from objstore.admin.responses import JsonResponse
from objstore.api.app import NodeApp
from objstore.api.edge import Edge
from objstore.api.pipeline import CALLER
from objstore.bucket_replication.destinations import Destinations
from objstore.bucket_replication.transfer import Source
from objstore.config.addresses import Address, parse_address
from objstore.config.settings import Settings
from objstore.console import API_PATH
from objstore.console.app import console_app
from objstore.console.cookies import Cookies
from objstore.console.middleware import ConsoleMiddleware
from objstore.console.object_search import ObjectSearch
from objstore.console.openid import OpenId
from objstore.console.revoked_sessions import RevokedSessions
from objstore.console.session import Sessions
from objstore.console.zip_route import ZipRoute
from objstore.iam.state.records import account_named
from objstore.iam.sts.sessions import Sessions as StsSessions
from objstore.iceberg.admin import WarehousesApi
from objstore.iceberg.rollback import Rollbacks
from objstore.model.errors import Unavailable
from objstore.policy.caller import Caller
from objstore.s3.routing.operations import OPERATIONS
from objstore.s3.signature import SignedParts
from objstore.server.console.lazy import ConsoleApps
from objstore.server.gateway.build import Gateway, GatewayParts
from objstore.server.gateway.issuer_documents import fetch_document
from objstore.server.gateway.issuer_secrets import secret_for
from objstore.service.access.identities import ROOT
from objstore.service.object_data.reading import ObjectReader
from objstore.service.pitr.records import RestoreRecords

__all__ = ["mount_console"]

_COOKIE_KEY: Final = "web console: sessions"
_STUB_HANDLERS: Final = frozenset(
    {"get_unset_setting", "delete_unset_setting", "refuse_without_object_lock"}
)
"""Handlers of unsupported bucket configurations, which always report them as unset."""
_BUILT: Final = [
    row.name for row in OPERATIONS if row.handler and row.handler not in _STUB_HANDLERS
]


def mount_console(
    gateway: Gateway, app: NodeApp, store_operations: Sequence[Operation]
) -> ConsoleApps:
    parts = gateway.parts
    settings = parts.settings

    async def as_caller(caller: Caller, scope: Scope, receive: Receive, send: Send) -> None:
        await app.s3({**scope, CALLER: caller}, receive, send)

    def binding(access_key: str) -> str | None:
        return gateway.directory.binding(access_key) or gateway.identities.secret_of(access_key)

    sessions = Sessions(
        cookies=Cookies(gateway.directory.sealer.derive(_COOKIE_KEY), binding),
        revoked=RevokedSessions(parts.control, parts.trusted_time),
        identities=gateway.identities,
        clock=parts.clock,
        server=partial(_about, parts, is_cluster=_has_nodes(store_operations)),
        sleep=sleep,
        openid=OpenId(
            gateway.directory,
            account_named(ROOT),
            assume=gateway.actions["sts"]["AssumeRoleWithWebIdentity"],
            exchange=partial(fetch_document, ca_file=settings.access.issuer_ca_file),
            secret_for=partial(secret_for, settings.access.issuer_secrets_file),
            hosts=settings.access.issuer_key_hosts,
            region=settings.s3.region,
            clock=parts.clock,
        ),
        ldap=gateway.actions["sts"]["AssumeRoleWithLDAPIdentity"]
        if gateway.ldap.is_enabled
        else None,
    )
    api = AdminApi([*_operations(parts, gateway), *store_operations], gateway.refused)
    find_version = gateway.services.lists.find_version
    console = console_app(
        sessions,
        api,
        as_caller,
        ZipRoute(sessions, as_caller, gateway.registry, parts.catalog, find_version),
        s3_port=parse_address(settings.listen.address).port,
        is_dev=settings.dev,
    )
    return ConsoleApps(
        _while_current(console, gateway), _while_current(signed_api(gateway.edge, api), gateway)
    )


def _while_current(app: ASGIApp, gateway: Gateway) -> ASGIApp:
    """Respond with 503 while this node's copy of keys and policies may be outdated."""

    async def guarded(scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await gateway.pipeline.ensure_current()
        except Unavailable as error:
            body = {"code": "ServiceUnavailable", "message": error.message}
            await ConsoleMiddleware(JsonResponse(body, 503))(scope, receive, send)
        else:
            await app(scope, receive, send)

    return guarded


def _operations(parts: GatewayParts, gateway: Gateway) -> Iterator[Operation]:
    services, registry = gateway.services, gateway.registry
    buckets = BucketViews(
        services.buckets,
        registry,
        parts.catalog,
        parts.control,
        services.lists.find_version,
        services.applied_encryption.find,
    )
    search = ObjectSearch(gateway.registry, parts.catalog)
    yield Operation(
        method="GET",
        path="buckets",
        summary="List buckets with their usage, quota and public access.",
        serve=buckets.list,
    )
    yield Operation(
        method="POST",
        path="may",
        summary="Check the caller's permissions on buckets and objects.",
        serve=buckets.may,
    )
    yield Operation(
        method="GET",
        path="search",
        summary="Search the objects under a prefix by name, sorted by name, date or size.",
        serve=search.search,
        is_long=True,
    )
    yield LifecyclePreviews(
        registry, parts.catalog, services.lifecycle, services.bucket_replication
    ).operation()
    yield from ChangeFeedApi(registry, parts.catalog, services.feed).operations()
    yield from ReportsApi(registry, services.access_logs, services.inventories).operations()
    yield from BucketReplicationApi(
        registry, parts.catalog, services.replication_rules, services.targets
    ).operations()
    source = Source(parts.catalog, ObjectReader(parts.catalog, parts.data), services.data_keys)
    destinations = partial(Destinations, services.targets, source, parts.clock, parts.host_id)
    yield ReplicationVerifyApi(
        registry, parts.catalog, services.configurations, destinations, parts.clock
    ).operation()
    yield from WarehousesApi(
        registry,
        services.configurations,
        gateway.object_services(),
        partial(_reached_s3_address, parts.settings),
        Rollbacks(parts.control, registry, services.snapshots, parts.ids),
    ).operations()
    yield from PolicyViews(parts.control, registry, gateway.directory).operations()
    yield from _share_operations(parts, gateway)
    yield from _snapshot_operations(parts, gateway)
    yield from AccessKeysApi(
        gateway.directory, gateway.ldap, gateway.identities, parts.control
    ).operations()
    yield from iam_operations(gateway.actions, gateway.directory)


def _snapshot_operations(parts: GatewayParts, gateway: Gateway) -> Iterator[Operation]:
    directory = gateway.directory
    yield from SnapshotsApi(
        gateway.registry,
        gateway.services.snapshots,
        parts.catalog,
        RestoreRecords(parts.control),
        StsSessions(directory.sealer, directory, gateway.identities.caller_of),
        partial(_s3_address, parts.settings),
    ).operations()
    yield from SnapshotSchedulesApi(parts.control, gateway.registry).operations()


def _share_operations(parts: GatewayParts, gateway: Gateway) -> Iterator[Operation]:
    base_of = partial(_s3_address, parts.settings)
    shares = ShareViews(
        gateway.directory,
        gateway.registry,
        gateway.fetches,
        base_of,
        gateway.services.lists.find_version,
        parts.trusted_time,
    )
    yield Operation(
        method="GET",
        path="shares",
        summary="List share links.",
        serve=shares.list_active,
    )
    yield Operation(
        method="POST",
        path="shares",
        summary="Create a share link (presigned URL) for an object that the caller can read.",
        serve=shares.create,
    )
    yield Operation(
        method="DELETE",
        path="shares/{id}",
        summary="Revoke a share link.",
        serve=shares.revoke,
    )


def _s3_address(settings: Settings, scope: Scope) -> str:
    """Return the S3 endpoint URL: the configured one, or else the request's host with the S3 port."""
    if settings.listen.public_url:
        return settings.listen.public_url.rstrip("/")
    name = host_name(HTTPConnection(scope)) or "127.0.0.1"
    port = parse_address(settings.listen.address).port
    scheme = "https" if settings.listen.tls_cert else "http"
    return f"{scheme}://{Address(name, port)}"


def _reached_s3_address(settings: Settings, scope: Scope) -> str:
    """Like `_s3_address`, but a request to the S3 port keeps its port number, which a container may have mapped."""
    url = HTTPConnection(scope).url
    if url.port and scope["raw_path"].startswith(API_PATH) and not settings.listen.public_url:
        return f"{url.scheme}://{url.netloc}"
    return _s3_address(settings, scope)


def _about(parts: GatewayParts, scope: Scope, *, is_cluster: bool) -> dict[str, Any]:
    settings = parts.settings
    return {
        "version": __version__,
        "region": settings.s3.region,
        "s3_url": _s3_address(settings, scope),
        "website_domains": settings.listen.website_domains,
        "default_cors_origins": settings.s3.default_cors_origins,
        "has_auto_encryption": parts.has_auto_encryption(),
        "is_tls": settings.listen.tls_cert is not None,
        "is_dev": settings.dev,
        "has_dev_keys": settings.dev and not settings.access.root_access_key,
        "operations": _BUILT,
        "is_cluster": is_cluster,
        "has_minio_dialect": settings.s3.minio_dialect,
        "lacks": [],  # read by the pages of older releases
    }


def _has_nodes(operations: Sequence[Operation]) -> bool:
    """Only a cluster has the operation that adds and drains nodes."""
    return any((one.method, one.path) == ("POST", "nodes") for one in operations)


def signed_api(edge: Edge, api: AdminApi) -> ASGIApp:
    """Return the admin API of the S3 port, below `/_/api/`, authenticated with Signature Version 4."""
    return ConsoleMiddleware(Mount(API_PATH.decode(), api.app(partial(_authenticate_signed, edge))))


async def _authenticate_signed(edge: Edge, request: Request) -> AdminPrincipal:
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
