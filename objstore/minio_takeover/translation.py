"""The translation of MinIO's command line and `MINIO_*` variables into settings, for `objstore-node server`."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

from objstore.config.addresses import Address, parse_address
from objstore.config.minio.certificates import certificate_directory, tls_settings
from objstore.config.minio.ldap import ldap_settings
from objstore.config.minio.notify import notify_targets
from objstore.config.minio.openid import openid_settings
from objstore.config.minio.variables import MinioVariables
from objstore.config.minio.volumes import Volumes, parse_volumes, peer_addresses
from objstore.config.settings import Settings, setting_rows
from objstore.config.sources import load_settings, with_volumes
from objstore.config.validation import check
from objstore.config.volumes import await_volumes, concerns_minio
from objstore.model.startup import StartupError
from objstore.model.targets import Target
from objstore.operating_system.hung_directories import responding

__all__ = ["Translation", "translate"]

_SETTING_OF_OPTION: Final = {
    "idle_timeout": "idle_timeout_s",
    "read_header_timeout": "head_timeout_s",
    "shutdown_timeout": "drain_deadline_s",
}
"""MinIO's options whose values go unchanged to a setting of another name."""


class Translation(NamedTuple):
    """MinIO's command line and variables in objstore's terms."""

    settings: Settings
    ignored: list[str]
    """The `MINIO_*` variables that have no effect."""
    derived_secret_file: Path | None
    """Where to store the cluster secret that is derived from the root keys. None if no secret has to be derived."""
    targets: Sequence[Target] = ()
    """The notification targets from `MINIO_NOTIFY_*` variables."""
    notices: Sequence[str] = ()
    """Banner lines about the storage classes and MinIO's stored settings."""


def translate(
    volumes: Sequence[str],
    options: Mapping[str, Any],
    environ: Mapping[str, str],
    *,
    is_server: bool = False,
) -> Translation:
    """Translate MinIO's volume arguments, options and variables, without writing anything. Raises `StartupError`.

    On MinIO's volumes, the settings that MinIO has stored there apply too. Set `is_server` for a server that is about to
    start: it waits for volumes that hang.
    """
    # The first pass finds the data directories, from which the stored settings can then be read.
    first_pass = _translate_once(volumes, options, environ, stored={}, is_server=is_server)
    directories = first_pass.settings.storage.dirs
    if not any(map(concerns_minio, directories)):
        return first_pass
    from objstore.minio_takeover.settings import carried_settings  # noqa: PLC0415 - for MinIO's volumes only

    stored = carried_settings(responding(directories))
    if not stored:
        return first_pass

    # Any problem that only the second pass has is caused by a stored setting, which the operator cannot see.
    stored_names = ", ".join(sorted(stored))
    override_step = (
        f"MinIO has stored this setting; override it with one of these variables: {stored_names}"
    )
    earlier_problems = check(first_pass.settings)
    try:
        second_pass = _translate_once(volumes, options, environ, stored=stored, is_server=is_server)
        problems = check(second_pass.settings)
    except StartupError as error:
        raise StartupError(*error.causes, next_step=override_step) from error
    new_problems = [problem for problem in problems if problem not in earlier_problems]
    if new_problems:
        raise StartupError(*new_problems, next_step=override_step)
    notice = f"From MinIO    stored settings, which other nodes do not get: {stored_names}"
    return second_pass._replace(notices=[*second_pass.notices, notice])


def _translate_once(
    volumes: Sequence[str],
    options: Mapping[str, Any],
    environ: Mapping[str, str],
    *,
    stored: Mapping[str, str],
    is_server: bool,
) -> Translation:
    """Translate MinIO's inputs, with `stored` as the values of the variables that are not set. Raises `StartupError`.

    MinIO's variables become the defaults of objstore's settings, so options and `OBJSTORE_*` variables override them.
    """
    variables = MinioVariables(environ, stored)
    variables.require_supported()
    # The command has parsed MINIO_OPTS. Reading it keeps it off the list of ignored variables.
    variables.text("MINIO_OPTS")
    defaults = _defaults_from_minio(variables, options)
    flags = _flags_from_options(options)

    # The volume URLs can be interpreted only with this node's address, so the settings are loaded without them first.
    preliminary = load_settings(
        flags=flags, environ=environ, is_server=is_server, defaults=defaults
    )
    parsed_volumes, listen = _parse_volume_arguments(volumes, variables, preliminary)
    directories = parsed_volumes.local
    cluster_defaults: dict[str, Any] = {}
    if parsed_volumes.nodes:
        directories, cluster_defaults = _locate_node(parsed_volumes, listen, is_server=is_server)

    settings = load_settings(
        flags=flags, environ=environ, is_server=is_server, defaults=defaults | cluster_defaults
    )
    if directories:
        settings = with_volumes(settings, directories, is_server=is_server)
    if variables.wants_cluster() and not settings.cluster.join:
        raise StartupError(
            "MINIO_DISTRIBUTED_MODE_ENABLED asks for a cluster, but no volume URLs name its nodes",
            next_step="name the nodes in volume URLs, such as "
            "MINIO_VOLUMES='http://minio{1...4}/bitnami/minio/data'",
        )
    derived_secret_file = None
    if not preliminary.cluster.cluster_secret_file:
        derived_secret_file = cluster_defaults.get("cluster_secret_file")
    targets = notify_targets(variables)
    settings, notices = _apply_storage_classes(settings, variables, parsed_volumes)
    return Translation(
        settings=settings,
        ignored=variables.ignored(),  # These are the variables that none of the steps above has read.
        derived_secret_file=derived_secret_file,
        targets=targets,
        notices=notices,
    )


def _defaults_from_minio(variables: MinioVariables, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values, by the names of objstore's settings, that follow from MinIO's variables and certificate files."""
    certs_dir = options.get("certs_dir") or variables.certs_dir()
    config_dir = options.get("config_dir")
    defaults = variables.settings() | tls_settings(certs_dir, config_dir)
    certificates = certificate_directory(certs_dir, config_dir)
    defaults |= ldap_settings(variables, certificates)
    defaults |= openid_settings(variables, certificates)
    return defaults


def _flags_from_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of the command-line options that were given, by the names of their settings."""
    flags = {row.name: options[row.name] for row in setting_rows() if options.get(row.name)}
    # MinIO's own options override those of `serve`.
    for option, setting in _SETTING_OF_OPTION.items():
        if options.get(option):
            flags[setting] = options[option]
    if options.get("quiet"):
        flags["log_level"] = "warning"
    if options.get("json"):
        flags["log_format"] = "json"
    if options.get("ignore_etags") or options.get("no_compat"):
        flags["import_minio_ignore_etags"] = True
    return flags


def _parse_volume_arguments(
    volumes: Sequence[str], variables: MinioVariables, settings: Settings
) -> tuple[Volumes, Address]:
    """Parse the volume arguments, or else MINIO_VOLUMES. Return them with this node's S3 address. Raises `StartupError`."""
    arguments = volumes or variables.words("MINIO_VOLUMES")
    can_do_without = (
        settings.storage.dirs or settings.cluster.join or settings.dev or settings.throwaway
    )
    if not arguments and not can_do_without:
        raise StartupError(
            "no volume is given",
            next_step="name a directory, as in `objstore-node server /data`, or set MINIO_VOLUMES",
        )
    try:
        listen = parse_address(settings.listen.address)
        parsed = parse_volumes(arguments, listen.port)
    except ValueError as error:
        raise StartupError(str(error), next_step="see `objstore-node server --help`") from error
    if (parsed.is_https or variables.wants_https()) and settings.listen.tls_cert is None:
        raise StartupError(
            "the volume URLs or MINIO_SCHEME ask for https, but there is no certificate",
            next_step="put public.crt and private.key into the directory of `server --certs-dir`, by default ~/.minio/certs",
        )
    return parsed, listen


def _locate_node(
    volumes: Volumes, listen: Address, *, is_server: bool
) -> tuple[tuple[Path, ...], dict[str, Any]]:
    """Find this node among the hosts of the volume URLs. Return its directories, and the defaults of its cluster settings.

    If the URLs name only this node, it is a standalone server, and there are no cluster settings.
    """
    from objstore.config.minio.cluster import find_local_node  # noqa: PLC0415 - for clusters only
    from objstore.node_management.local.drive_registration import secret_file  # noqa: PLC0415

    def report_wait(hosts: Sequence[str]) -> None:
        sys.stderr.write(f"Waiting for DNS to find this node among {', '.join(hosts)}\n")

    nodes = list(volumes.nodes)
    local_node = find_local_node(nodes, listen, report_wait)
    directories = volumes.nodes[local_node]
    peers = peer_addresses(nodes)
    if len(peers) == 1:
        return directories, {}
    if is_server:
        await_volumes(directories, needed=1)  # The secret file is on one of them.
    peer_address = str(peers[local_node])
    return directories, {
        "peer_address": peer_address,
        "join": tuple(str(peer) for peer in peers.values()),
        "cluster_secret_file": secret_file(responding(directories), peer_address),
    }


def _apply_storage_classes(
    settings: Settings, variables: MinioVariables, volumes: Volumes
) -> tuple[Settings, list[str]]:
    """Apply `MINIO_STORAGE_CLASS_*`. Return the new settings, and banner lines that say whether each class is met.

    The standard class stays ignored if objstore's own settings choose the tolerance, or if the cluster's drives are unknown.
    """
    if not any(name.startswith("MINIO_STORAGE_CLASS_") for name in variables.names()):
        return settings, []
    from objstore.minio_takeover import storage_classes  # noqa: PLC0415 - most starts do not need it

    notices = []
    if reduced := variables.text(storage_classes.REDUCED):
        notices.append(storage_classes.reduced_notice(reduced))

    storage = settings.storage
    # "auto" and 1 are the defaults of these two settings.
    is_tolerance_chosen = storage.initial_data_tolerance != "auto" or storage.initial_tolerance != 1
    are_drives_known = len(volumes.nodes) > 1 or not settings.cluster.join
    if is_tolerance_chosen or not are_drives_known:
        return settings, notices
    standard = variables.text(storage_classes.STANDARD)
    if not standard:
        return settings, notices

    if volumes.nodes:
        drives_by_node = [len(directories) for directories in volumes.nodes.values()]
    else:
        drives_by_node = [max(1, len(storage.dirs))]
    goal, notice = storage_classes.translate_standard(standard, drives_by_node)
    storage = replace(storage, initial_data_tolerance=goal)
    return replace(settings, storage=storage), [notice, *notices]
