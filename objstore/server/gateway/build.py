"""Assembly of the S3 gateway, shared by main processes and workers.

The composition root supplies the parts that differ: catalog, control store and data store. Everything built on them here is
identical, so a request gets the same response from every process.
"""

from __future__ import annotations

import os
import random
import socket
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from msgspec import Struct

from objstore.api.access_recorder import AccessRecorder
from objstore.api.app import Asgi, LazyApp, NodeApp
from objstore.api.edge import Edge
from objstore.api.minio_router import MinioRouter
from objstore.api.pipeline import Pipeline
from objstore.api.query_api import QueryApi
from objstore.api.scrapes import ScrapeGate
from objstore.api.website import Websites
from objstore.cluster.control.keys import STRIP_SLASHES_KEY
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.config.addresses import ANY_HOST, host_names, parse_address
from objstore.config.root_keys import RootKeys
from objstore.config.settings import AccessSettings, ListenSettings, Settings
from objstore.encryption.key_service import KeyService
from objstore.iam.authorization.denials import DenialLog
from objstore.iam.ldap.administration import LdapAccess
from objstore.iam.oidc.issuer_keys import IssuerKeys
from objstore.iam.state.directory import Directory
from objstore.iam.state.root_rotation import open_rotation
from objstore.iam.state.sealing import Sealer
from objstore.iam.sts.sessions import Sessions
from objstore.metadata.catalog import Catalog
from objstore.model.instant import Clock
from objstore.model.trusted_time import ReadTrustedTime
from objstore.observability.metrics import Metrics
from objstore.operating_system.machine import ThreadPool, lower_thread_priority
from objstore.replication.store import DataStore
from objstore.s3.configurations.website import WEBSITE
from objstore.s3.cors import default_configuration
from objstore.s3.signature import Authenticator, RegionPolicy, SigningKeyCache
from objstore.scheduling.memory import BUDGET
from objstore.scheduling.ticket import Scheduler
from objstore.server.gateway.instruments import Instruments, open_instruments
from objstore.server.gateway.issuer_documents import fetch_document
from objstore.server.gateway.node_status import read_status
from objstore.server.gateway.query_actions import Actions, open_ldap, query_actions
from objstore.server.gateway.request_log import RequestLog
from objstore.server.gateway.services import Services
from objstore.server.process.memory_plan import plan_memory
from objstore.service.access.identities import ROOT, Identities, UserEntry
from objstore.service.access.share_counters import ShareCounters
from objstore.service.object_data.lost_data import LostData
from objstore.service.ports import Ids
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.quotas.writes_in_flight import InFlight
from objstore.service.registry import BucketRegistry
from objstore.service.reports.access_log import AccessLogBuffer
from objstore.service.reports.delivery import Delivery
from objstore.service.targets.registry import TargetRegistry
from objstore.service.writes.command_pipeline import CommandPipeline
from objstore.service.writes.gated_catalog import GatedCatalog

if TYPE_CHECKING:
    from objstore.iceberg.files import ObjectServices

__all__ = ["Gateway", "GatewayParts", "object_delivery", "open_gateway"]

_HASH_THREADS: Final = max(2, os.cpu_count() or 2)


class GatewayParts(Struct, frozen=True, kw_only=True):
    """The stores, settings and clocks that a gateway is built from."""

    settings: Settings
    control: ControlStore
    ensure_current: Callable[[], Awaitable[None]]
    catalog: Catalog
    data: DataStore
    writes: InFlight
    ids: Ids
    clock: Clock
    trusted_time: ReadTrustedTime
    root_keys: RootKeys
    """As of the start. `Identities.root` follows rotations."""
    metrics: Metrics
    host_id: bytes
    """24 bytes that identify this process. The first four start each of its request IDs."""
    lost_data: LostData
    has_auto_encryption: Callable[[], bool]
    key_creation_error: str
    is_offline: bool
    """True for a command on a stopped store."""


class Gateway(Struct, frozen=True):
    """All components between the HTTP server and the stores."""

    edge: Edge
    pipeline: Pipeline
    registry: BucketRegistry
    services: Services
    identities: Identities
    directory: Directory
    """The IAM directory: accounts, users, roles and policies."""
    refused: DenialLog
    fetches: ShareCounters
    quotas: AccountQuotas
    actions: Actions
    """The handlers of IAM and STS actions, by service and action name."""
    queries: QueryApi
    """The ASGI application that serves those actions."""
    catalog: Catalog
    """The `CommandPipeline` over `GatewayParts.catalog`. Only `WritePath` may submit a client's change of an object to it."""
    keys: KeyService
    parts: GatewayParts
    instruments: Instruments
    ldap: LdapAccess
    issuer_keys: IssuerKeys
    scheduler: Scheduler

    def application(self, settings: Settings, pages: Asgi) -> NodeApp:
        """Return the node's ASGI application. `pages` serves the endpoints that are not S3, such as health and metrics."""
        wrap = self.instruments.wrap
        s3 = wrap(self.pipeline, "s3")
        minio = MinioRouter(
            s3, self.registry, partial(self._minio_admin, pages, self.parts.clock.monotonic_s())
        )
        scrapes = ScrapeGate(self.edge, self.pipeline, s3, pages, settings.log.metrics_auth)
        sites = None
        if domains := settings.listen.website_domains:
            read = partial(self.services.configurations.read, kind=WEBSITE)
            websites = Websites(self.pipeline, self.edge, read, domains)
            sites = websites.bucket_of, wrap(websites, "website")
        queries, iceberg = wrap(self.queries, "iam"), LazyApp(self._iceberg)
        app = NodeApp(
            s3, pages, scrapes, self.edge.names, queries, minio, iceberg=iceberg, websites=sites
        )
        self.instruments.switch(self.pipeline, "s3", partial(setattr, app, "s3"))
        return app

    def _iceberg(self) -> Asgi:
        from objstore.iceberg.app import CatalogParts, IcebergApi  # noqa: PLC0415 - loaded on first use

        parts = CatalogParts(
            edge=self.edge,
            pipeline=self.pipeline,
            control=self.parts.control,
            directory=self.directory,
            sessions=Sessions(self.directory.sealer, self.directory, self.identities.caller_of),
            configurations=self.services.configurations,
            objects=self.object_services(),
            public_url=self.parts.settings.listen.public_url,
        )
        return self.instruments.wrap(IcebergApi(parts), "iceberg")

    def object_services(self) -> ObjectServices:
        """Return the services through which the Iceberg catalog reads and writes objects."""
        from objstore.iceberg.files import ObjectServices  # noqa: PLC0415 - loaded on first use

        services = self.services
        return ObjectServices(
            services.handlers(),
            services.lists.find_version,
            services.applied_encryption.find,
            services.hash_pool,
            self.parts.clock,
            FeatureGate(self.parts.control),
        )

    def _minio_admin(self, pages: Asgi, started_s: float) -> Asgi:
        from objstore.api.minio.app import MinioAdminApi  # noqa: PLC0415 - loaded on first use
        from objstore.api.minio.request import Backend  # noqa: PLC0415 - likewise

        parts = self.parts
        status = partial(read_status, pages, self.identities, parts.clock, self.edge.region)
        public_host = urlsplit(parts.settings.listen.public_url).netloc
        backend = Backend(
            self.directory,
            self.actions["iam"],
            self.registry,
            self.catalog,
            status,
            lambda: int(parts.clock.monotonic_s() - started_s),
            self.keys,
            self.services.targets,
            self.services.replication_rules,
            parts.clock,
            parts.host_id,
            self.ldap,
            self.services.compression,
            parts.control,
        )
        app = MinioAdminApi(
            self.edge, self.pipeline, backend, self.instruments.live, public_host=public_host
        )
        return self.instruments.wrap(app, "minio-admin")


@contextmanager
def open_gateway(parts: GatewayParts) -> Iterator[Gateway]:
    """Build a gateway; its threads end with the block."""
    settings = parts.settings
    gate = FeatureGate(parts.control)
    scheduler = Scheduler(BUDGET.get(plan_memory(settings)))
    registry = _registry(parts, gate, scheduler)
    directory, identities = _identities(parts, scheduler)
    quotas = AccountQuotas(directory.quota_of, registry, parts.catalog, parts.writes)
    catalog = CommandPipeline(parts.catalog, gate, parts.ids, parts.writes)
    keys = _keys(parts)
    services = _services(parts, registry, catalog, directory, keys, quotas)
    refused = DenialLog(directory, parts.clock)
    edge = _edge(parts, registry, identities, refused)
    fetches = ShareCounters(parts.control, directory)
    recorder = None if parts.is_offline else _recorder(parts, registry, catalog, services)
    pipeline = _pipeline(parts, edge, services, fetches, recorder, scheduler=scheduler)
    issuer_keys = _issuer_keys(settings.access)
    with ExitStack() as stack:
        stack.callback(services.hash_pool.shutdown, wait=False)
        stack.callback(keys.close)
        instruments = stack.enter_context(
            open_instruments(settings, parts.metrics, edge, directory, pipeline.new_request_id)
        )
        ldap = stack.enter_context(open_ldap(settings.ldap, directory, parts.clock))
        actions = query_actions(
            directory,
            registry,
            identities,
            quotas=quotas,
            refused=refused,
            access=settings.access,
            ldap=ldap,
            issuer_keys=issuer_keys,
            find_version=services.lists.find_version,
        )
        yield Gateway(
            edge,
            pipeline,
            registry,
            services,
            identities,
            directory,
            refused,
            fetches,
            quotas,
            actions,
            QueryApi(edge, pipeline, actions, directory),
            catalog,
            keys,
            parts,
            instruments,
            ldap,
            issuer_keys,
            scheduler,
        )


def _registry(parts: GatewayParts, gate: FeatureGate, scheduler: Scheduler) -> BucketRegistry:
    catalog = GatedCatalog(parts.catalog, gate)
    return BucketRegistry(parts.control, catalog, parts.ids, scheduler.meters.set_bucket_limit)


def _keys(parts: GatewayParts) -> KeyService:
    return KeyService(
        parts.control,
        parts.settings.kms,
        clock=parts.clock,
        region=parts.settings.s3.region,
        has_auto_encryption=parts.has_auto_encryption,
        creation_error=parts.key_creation_error,
    )


def _services(
    parts: GatewayParts,
    registry: BucketRegistry,
    catalog: CommandPipeline,
    directory: Directory,
    keys: KeyService,
    quotas: AccountQuotas,
) -> Services:
    return Services(
        parts.settings,
        registry=registry,
        catalog=catalog,
        data=parts.data,
        ids=parts.ids,
        hash_pool=ThreadPool(_HASH_THREADS, "hash", lower_thread_priority),
        directory=directory,
        control=parts.control,
        keys=keys,
        metrics=parts.metrics,
        targets=TargetRegistry(parts.control, directory.sealer),
        clock=parts.clock,
        quotas=quotas,
        trusted_time=parts.trusted_time,
        lost_data=parts.lost_data,
        is_offline=parts.is_offline,
    )


def _issuer_keys(access: AccessSettings) -> IssuerKeys:
    fetch = partial(fetch_document, ca_file=access.issuer_ca_file)
    return IssuerKeys(fetch, access.issuer_key_hosts)


def _recorder(
    parts: GatewayParts, registry: BucketRegistry, catalog: Catalog, services: Services
) -> AccessRecorder:
    targets, flush_s = services.access_logs, parts.settings.s3.access_log_flush_s
    delivery = object_delivery(registry, services, parts.clock)
    buffer = AccessLogBuffer(targets, delivery, parts.clock, parts.metrics, flush_s)
    return AccessRecorder(buffer, targets, registry=registry, catalog=catalog, clock=parts.clock)


def object_delivery(registry: BucketRegistry, services: Services, clock: Clock) -> Delivery:
    put_object = services.handlers()["put_object"]
    return Delivery(registry, services.deliveries, put_object, clock, services.hash_pool)


def _edge(
    parts: GatewayParts, registry: BucketRegistry, identities: Identities, refused: DenialLog
) -> Edge:
    settings = parts.settings
    return Edge(
        registry=registry,
        identities=identities,
        authenticator=_authenticator(settings, identities),
        clock=parts.clock,
        observer=RequestLog(parts.metrics, refused, is_verbose=settings.log.log_level == "debug"),
        region=settings.s3.region,
        names=host_names(settings.listen, machine=socket.gethostname()),
        console_url=_console_url(settings.listen),
        default_cors=default_configuration(settings.s3.default_cors_origins),
        ignores_canned_acls=settings.s3.ignore_canned_acls and not settings.s3.takes_acls,
        lists_accessible_buckets=settings.s3.list_accessible_buckets,
        has_minio_dialect=settings.s3.minio_dialect,
        read_strips_slashes=partial(_strips_slashes, parts),
        allows_sse_c_over_http=settings.s3.allow_sse_c_over_http,
    )


async def _strips_slashes(parts: GatewayParts) -> bool:
    """Use `list`, because it reads the node's own copy of the control store, whereas `get` may need etcd."""
    setting = parts.settings.s3.strip_leading_slashes
    return bool(await parts.control.list(STRIP_SLASHES_KEY)) if setting is None else setting


def _pipeline(
    parts: GatewayParts,
    edge: Edge,
    services: Services,
    fetches: ShareCounters,
    recorder: AccessRecorder | None,
    *,
    scheduler: Scheduler,
) -> Pipeline:
    """Return the S3 application, with the checks that precede some handlers."""
    handlers = services.handlers()
    handlers["get_object"] = fetches.counting(handlers["get_object"])
    return Pipeline(
        edge,
        ensure_current=parts.ensure_current,
        handlers=handlers,
        extra_headers=services.bucket_replication.with_status(services.lifecycle.headers),
        find_version=services.lists.find_version,
        find_encryption=services.applied_encryption.find,
        hash_pool=services.hash_pool,
        recorder=recorder,
        host_id=parts.host_id,
        scheduler=scheduler,
        public_url=parts.settings.listen.public_url,
    )


def _authenticator(settings: Settings, identities: Identities) -> Authenticator:
    return Authenticator(
        identities,
        SigningKeyCache(),
        RegionPolicy(settings.s3.region, settings.s3.region_strict),
        public_host=urlsplit(settings.listen.public_url).netloc,
        allows_v2_header=settings.s3.signature_v2,
        is_lenient=settings.s3.minio_dialect,
    )


def _console_url(listen: ListenSettings) -> str:
    """Return the console's URL. `{host}` is a placeholder for the host name that the browser used."""
    if not listen.console_address:
        return ""
    host, port = parse_address(listen.console_address)
    scheme = "https" if listen.tls_cert else "http"
    return f"{scheme}://{'{host}' if host in ANY_HOST else host}:{port}/"


def _identities(parts: GatewayParts, scheduler: Scheduler) -> tuple[Directory, Identities]:
    settings, root = parts.settings, parts.root_keys
    entries = [_root_entry(root)]
    entries += [
        UserEntry(user.name, user.access_key, user.secret_key.reveal())
        for user in settings.access.users
    ]
    fixed = Identities(entries, has_minio_denies=settings.s3.minio_dialect)

    def apply_rotation(value: bytes | None) -> None:
        if rotation := open_rotation(value, root.store_key):
            entry = _root_entry(rotation.apply(root))
            fixed.replace_root(entry)
            identities.replace_root(entry)

    directory = Directory(
        parts.control,
        Sealer(bytes.fromhex(root.store_key.reveal()), os.urandom),
        jitter=random.Random(),  # noqa: S311 - spreads retries
        now=parts.clock.now,
        fixed_account=fixed.account_named,
        fixed_secret=fixed.fixed_secret,
        settings=settings,
        on_rate_limit=scheduler.meters.set_limit,
        on_root_rotation=apply_rotation,
    )
    identities = Identities(entries, directory, has_minio_denies=settings.s3.minio_dialect)
    return directory, identities


def _root_entry(keys: RootKeys) -> UserEntry:
    return UserEntry(ROOT, keys.access_key, keys.secret_key.reveal(), is_root=True)
