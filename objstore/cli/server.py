"""`objstore-node server`: translates MinIO's command line and variables into settings, then runs like `serve`."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from objstore.cli.go_flags import leading_options
from objstore.cli.main import prepare_start, run_node, setting_options
from objstore.cli.options import PATH
from objstore.config.addresses import Address, parse_address
from objstore.config.minio.certificates import certificate_directory, tls_settings
from objstore.config.minio.ldap import ldap_settings
from objstore.config.minio.notify import notify_targets
from objstore.config.minio.openid import openid_settings
from objstore.config.minio.variables import MinioVariables
from objstore.config.minio.volumes import Volumes, parse_volumes, peer_addresses
from objstore.config.settings import Settings, setting_rows
from objstore.config.sources import load_settings, with_volumes
from objstore.config.volumes import await_volumes, concerns_minio
from objstore.model.startup import StartupError
from objstore.model.targets import Target
from objstore.operating_system.hung_directories import responding

if TYPE_CHECKING:
    from objstore.model.instant import Clock
    from objstore.observability.health import Readiness
    from objstore.server.node import Node
    from objstore.service.targets.registry import TargetRegistry

__all__ = ["Translation", "open_translated", "server", "translate"]

_STAND_IN = "objstore runs in place of MinIO Object Storage Server"
_HELP = """Serve S3 with MinIO's command line, MINIO_* variables and defaults.

A VOLUME is a directory, or a URL for a cluster. {1...4} expands to a range. Without arguments, MINIO_VOLUMES is used.
MINIO_ROOT_USER and MINIO_ROOT_PASSWORD set the root keys; without them, the first start generates random ones.

Unlike `serve`, this listens on all addresses, allows all origins in buckets without CORS rules, ignores canned ACLs, and creates
a bucket for each empty directory in a volume. OBJSTORE_* variables take precedence over MINIO_* variables. The startup banner
lists the variables that were ignored. The options of `serve` work here too, except for its settings file: use OBJSTORE_CONFIG.

With OBJSTORE_IMPORT_MINIO=true, the first start on the volumes of a standalone MinIO imports its data, and leaves its files
unchanged. `objstore-node review-minio DIR` is its dry run, and `objstore-node cleanup-minio DIR` removes those files later.

\b
Examples:
  objstore-node server /data --console-address :9001
  objstore-node server '/mnt/disk{1...4}'
  objstore-node server 'http://node{1...4}/data{1...2}'
"""


class Translation(NamedTuple):
    """MinIO's inputs in objstore's terms."""

    settings: Settings
    ignored: list[str]
    """The `MINIO_*` variables that have no effect."""
    derived_secret_file: Path | None
    """Where to store the cluster secret, if it has to be derived from the root keys."""
    targets: Sequence[Target] = ()
    notices: Sequence[str] = ()
    """Banner lines about the storage classes and MinIO's stored settings."""


class _Command(click.Command):
    """A command that also takes options from `MINIO_OPTS`."""

    def parse_args(self, context: click.Context, arguments: list[str]) -> list[str]:
        words, rest = list[str](), [*MinioVariables(os.environ).words("MINIO_OPTS"), *arguments]
        while rest and rest[0] != "--":
            options, rest = leading_options(self, rest)
            words, rest = (words + options, rest) if options else (words + rest[:1], rest[1:])
        return super().parse_args(context, words + rest)


@click.command(
    cls=_Command,
    help=_HELP,
    short_help="Replace `minio server`, with MinIO's options and defaults.",
)
@click.argument("volumes", metavar="VOLUME...", nargs=-1)
@click.option("--address", metavar="HOST:PORT", help="S3 address.  [default: :9000]")
@click.option("--console-address", metavar="HOST:PORT", help="Console address.  [default: :9001]")
@click.option(
    "-S",
    "--certs-dir",
    type=PATH,
    help="Serve HTTPS if this directory has public.crt and private.key.  [default: ~/.minio/certs]",
)
@click.option("-C", "--config-dir", type=PATH, help="Look for certificates in PATH/certs.")
@click.option("-q", "--quiet", is_flag=True, help="Log only warnings and errors.")
@click.option("--json", is_flag=True, help="Log in JSON.")
@click.option("--anonymous", is_flag=True, help="No effect: logs never contain secrets.")
@click.option("--compat", is_flag=True, hidden=True, help="No effect.")
@click.option("--no-compat", is_flag=True, hidden=True, help="The same as --ignore-etags.")
@click.option(
    "--ignore-etags", is_flag=True, help="Import objects whose ETags are not their MD5 digests."
)
@click.option("--idle-timeout", metavar="DURATION", help="Close idle connections after this time.")
@click.option("--read-header-timeout", metavar="DURATION", help="Time limit for request headers.")
@click.option("--shutdown-timeout", metavar="DURATION", help="Time limit for a graceful shutdown.")
@click.option("--strip-leading-slashes", is_flag=True, help="Read the key /a as a, as MinIO does.")
def server(volumes: tuple[str, ...], **options: Any) -> int:
    from objstore.operating_system.clock import SystemClock  # noqa: PLC0415 - keeps `--help` fast

    translation = translate(volumes, options | {"is_server": True}, os.environ)
    prepare_start(translation.settings, "server")
    open_node = partial(open_translated, translation, clock=SystemClock())
    return run_node(translation.settings, open_node, targets=translation.targets)


def _add_serve_options(command: click.Command) -> None:
    """Accept the options of `serve`, which the server's messages name. Where MinIO has the same flag, that one applies."""
    taken = {flag for one in command.params for flag in one.opts}
    for option in setting_options():
        option.opts = [flag for flag in option.opts if flag not in taken]
        option.hidden = True
        if option.opts:
            command.params.append(option)


_add_serve_options(server)


def translate(
    volumes: Sequence[str], options: Mapping[str, Any], environ: Mapping[str, str]
) -> Translation:
    """Translate the command line and the environment, without writing anything. Raises `StartupError`."""
    translation = _translate(volumes, options, environ, {})
    directories = translation.settings.storage.dirs
    if not any(map(concerns_minio, directories)):
        return translation
    from objstore.config.validation import check  # noqa: PLC0415
    from objstore.minio_takeover.settings import carried_settings  # noqa: PLC0415 - for imported stores only

    if not (stored := carried_settings(responding(directories))):
        return translation
    known = check(translation.settings)
    try:
        translation = _translate(volumes, options, environ, stored)
        causes = [one for one in check(translation.settings) if one not in known]
    except StartupError as error:
        causes = [*error.causes]
    if causes:
        step = f"MinIO has stored this setting; override it with one of these variables: {', '.join(sorted(stored))}"
        raise StartupError(*causes, next_step=step)
    notice = (
        f"From MinIO    stored settings, which other nodes do not get: {', '.join(sorted(stored))}"
    )
    return translation._replace(notices=[*translation.notices, notice])


def _translate(
    volumes: Sequence[str],
    options: Mapping[str, Any],
    environ: Mapping[str, str],
    stored: Mapping[str, str],
) -> Translation:
    variables = MinioVariables(environ, stored)
    variables.require_supported()
    variables.text("MINIO_OPTS")  # `_Command` has parsed it.
    certs_dir = options.get("certs_dir") or variables.certs_dir()
    defaults = variables.settings() | tls_settings(certs_dir, options.get("config_dir"))
    certificates = certificate_directory(certs_dir, options.get("config_dir"))
    defaults |= ldap_settings(variables, certificates) | openid_settings(variables, certificates)
    is_server = options.get("is_server", False)
    load = partial(load_settings, flags=_flags(options), environ=environ, is_server=is_server)
    given = load(defaults=defaults)
    arguments = volumes or variables.words("MINIO_VOLUMES")
    if not (arguments or given.storage.dirs or given.cluster.join or given.dev or given.throwaway):
        raise StartupError(
            "no volume is given",
            next_step="name a directory, as in `objstore-node server /data`, or set MINIO_VOLUMES",
        )
    try:
        listen = parse_address(given.listen.address)
        parsed = parse_volumes(arguments, listen.port)
    except ValueError as error:
        raise StartupError(str(error), next_step="see `objstore-node server --help`") from error
    if (parsed.is_https or variables.wants_https()) and given.listen.tls_cert is None:
        raise StartupError(
            "the volume URLs or MINIO_SCHEME ask for https, but there is no certificate",
            next_step="put public.crt and private.key into the directory of `server --certs-dir`, by default ~/.minio/certs",
        )
    dirs, cluster = (
        _place(parsed, listen, is_server=is_server) if parsed.nodes else (parsed.local, {})
    )
    settings = load(defaults=defaults | cluster)
    if dirs:
        settings = with_volumes(settings, dirs, is_server=is_server)
    if variables.wants_cluster() and not settings.cluster.join:
        raise StartupError(
            "MINIO_DISTRIBUTED_MODE_ENABLED asks for a cluster, but no volume URLs name its nodes",
            next_step="name the nodes in volume URLs, such as "
            "MINIO_VOLUMES='http://minio{1...4}/bitnami/minio/data'",
        )
    derived = None if given.cluster.cluster_secret_file else cluster.get("cluster_secret_file")
    targets = notify_targets(variables)
    settings, notices = _with_parity(settings, variables, parsed)
    return Translation(settings, variables.ignored(), derived, targets, notices)


def _with_parity(
    settings: Settings, variables: MinioVariables, volumes: Volumes
) -> tuple[Settings, list[str]]:
    """Apply `MINIO_STORAGE_CLASS_*`. The standard class stays ignored if objstore's own settings decide the layout."""
    if not any(name.startswith("MINIO_STORAGE_CLASS_") for name in variables.names()):
        return settings, []
    from objstore.minio_takeover import storage_classes  # noqa: PLC0415 - keeps `--help` fast

    storage, reduced = settings.storage, variables.text(storage_classes.REDUCED)
    notices = [storage_classes.reduced_notice(reduced)] if reduced else []
    is_chosen = (storage.initial_data_tolerance, storage.initial_tolerance) != ("auto", 1)
    is_layout_known = len(volumes.nodes) > 1 or not settings.cluster.join
    if is_layout_known and not is_chosen and (value := variables.text(storage_classes.STANDARD)):
        drives = [*map(len, volumes.nodes.values())] or [len(storage.dirs) or 1]
        goal, notice = storage_classes.translate_standard(value, drives)
        storage, notices = replace(storage, initial_data_tolerance=goal), [notice, *notices]
    return replace(settings, storage=storage), notices


def _flags(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of the options that were given, by the names of their settings."""
    given = {row.name: options.get(row.name) for row in setting_rows()}
    flags = {name: value for name, value in given.items() if value}
    translated = {
        "idle_timeout_s": options.get("idle_timeout"),
        "head_timeout_s": options.get("read_header_timeout"),
        "drain_deadline_s": options.get("shutdown_timeout"),
        "log_level": options.get("quiet") and "warning",
        "log_format": options.get("json") and "json",
        "import_minio_ignore_etags": options.get("ignore_etags") or options.get("no_compat"),
    }
    return flags | {name: value for name, value in translated.items() if value}


def _place(
    volumes: Volumes, listen: Address, *, is_server: bool
) -> tuple[tuple[Path, ...], dict[str, Any]]:
    """Return this node's directories, and the cluster settings if the URLs name several nodes."""
    from objstore.config.minio.cluster import find_local_node  # noqa: PLC0415 - for clusters only
    from objstore.node_management.local.drives import secret_file  # noqa: PLC0415

    def on_wait(hosts: Sequence[str]) -> None:
        click.echo(f"Waiting for DNS to find this node among {', '.join(hosts)}", err=True)

    local = find_local_node(list(volumes.nodes), listen, on_wait)
    dirs, peers = volumes.nodes[local], peer_addresses(list(volumes.nodes))
    if len(peers) == 1:
        return dirs, {}
    if is_server:
        await_volumes(dirs, needed=1)
    return dirs, {
        "peer_address": str(peers[local]),
        "join": tuple(map(str, peers.values())),
        "cluster_secret_file": secret_file(responding(dirs), str(peers[local])),
    }


@asynccontextmanager
async def open_translated(
    translation: Translation, settings: Settings, readiness: Readiness, *, clock: Clock
) -> AsyncIterator[Node]:
    """Open the node as `serve` does, with the derived cluster secret and additional banner lines."""
    import structlog  # noqa: PLC0415 - keeps `--help` fast
    from msgspec import structs  # noqa: PLC0415

    from objstore.server.environment_targets import register_environment_targets  # noqa: PLC0415
    from objstore.server.node import open_node  # noqa: PLC0415

    lines: list[str] = []

    async def register(registry: TargetRegistry) -> None:
        targets, is_alone = translation.targets, not settings.cluster.join
        lines.extend(await register_environment_targets(registry, targets, is_standalone=is_alone))

    async with AsyncExitStack() as stack:
        file = translation.derived_secret_file
        with nullcontext() if file is None else _derived_secret(file, settings):
            opening = open_node(settings, readiness, clock=clock, add_targets=register)
            node = await stack.enter_async_context(opening)
        lines += translation.notices
        lines += _banner_lines(settings, translation.ignored, node.offline_count)
        # Newer MinIO releases print their banner to standard error, and test harnesses wait for it there.
        structlog.get_logger("objstore.serve").info(f"{_STAND_IN}. {_api_line(settings)}")
        yield structs.replace(node, notices=(*node.notices, *lines))


@contextmanager
def _derived_secret(file: Path, settings: Settings) -> Iterator[None]:
    """Provide the cluster secret for the start in this block. A successful start drops the previous secret."""
    import structlog  # noqa: PLC0415 - for clusters only

    from objstore.config.minio import cluster  # noqa: PLC0415

    secret = cluster.derive_secret(settings.access)
    cluster.store_secret(file, secret, keep_previous=True)
    structlog.get_logger("objstore.serve").info(
        "cluster_secret_derived",
        file=str(file),
        hint="if nodes report different cluster secrets, their root keys differ",
    )
    with cluster.explaining_secret_errors():
        yield
    cluster.store_secret(file, secret, keep_previous=False)


def _banner_lines(settings: Settings, ignored: Sequence[str], offline: int) -> Iterator[str]:
    """Yield the ignored variables, and lines in the exact form that Testcontainers modules and scripts wait for."""
    if ignored:
        yield f"IGNORED       {', '.join(ignored)}"
    yield _STAND_IN
    yield _api_line(settings)
    online = max(0, len(settings.storage.all_dirs) - offline)
    yield f"Status:         {online} Online, {offline} Offline."


def _api_line(settings: Settings) -> str:
    from objstore.server.banner import endpoint_url  # noqa: PLC0415 - keeps `--help` fast

    listen = settings.listen
    return f"API: {endpoint_url(parse_address(listen.address), is_tls=listen.tls_cert is not None)}"
