"""The translation of MinIO's command line and `MINIO_*` variables into settings, for `objstore-node server`."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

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

__all__ = ["Translation", "translate"]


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
        sys.stderr.write(f"Waiting for DNS to find this node among {', '.join(hosts)}\n")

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
