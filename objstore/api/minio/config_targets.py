"""`mc admin config` for the subsystems `notify_KIND:ID`, each of which is the outbound target `KIND-ID`.

Only the target is stored. A disabled one has the name `KIND-ID.disabled`, which no rule refers to.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from objstore.api.minio.config_line import ConfigLine
from objstore.api.minio.request import AdminError, AdminRequest
from objstore.config.minio.notify import NOTIFY_KINDS, TargetSettings, settings_of, translate
from objstore.iam.errors import ValidationError
from objstore.model.errors import InvalidArgument
from objstore.model.targets import DISABLED_SUFFIX, KINDS, Target
from objstore.service.targets.checks import target_problem

__all__ = ["change", "changed_target", "listed_arn", "reset", "show", "shown_line"]

_MANAGE: Final = "objstore:ManageTargets"
_REDACTED: Final = "REDACTED"
"""Stands for the credentials and the query of a URL."""
_COMMON_KEYS: Final = ("enable", "queue_dir", "queue_limit")
_CONNECT_S: Final = 5.0


def listed_arn(target: Target, region: str) -> str | None:
    """Return the ARN that `mc admin info` lists for a target, or None if it is disabled."""
    kind, _, target_id = target.name.partition("-")
    if kind != target.kind or target.options.get("format") != "minio":
        return target.arn(region)
    return None if target_id.endswith(DISABLED_SUFFIX) else f"arn:minio:sqs::{target_id}:{kind}"


def changed_target(line: ConfigLine, old: Target | None, given: Mapping[str, str]) -> Target:
    """Return a target after a change of some settings. Options that MinIO lacks stay. Raises `InvalidArgument`."""
    kind = _kind(line)
    _check_keys(kind, given)
    if old and given.items() <= (_shown_settings(old) | {"enable": given.get("enable")}).items():
        return replace(old, name=old.name.removesuffix(DISABLED_SUFFIX))
    values = {**(settings_of(old) if old else {}), **given}
    settings = TargetSettings(
        lambda key: values.get(key, ""), lambda key: f"{line.subsystem} {key}"
    )
    new = _unredacted(translate(kind, line.target_id, settings), old)
    if old is None:
        return new
    keys = {option: key for key, option in NOTIFY_KINDS[kind].options.items()}
    options = new.options | {name: value for name, value in old.options.items() if name not in keys}
    kept = [name for name in _secrets(kind) if name in options and keys.get(name) not in given]
    if kept and new.hosts != old.hosts:
        advice = f"Give {keys[kept[0]]} again" if kept[0] in keys else "Reset the target first"
        raise InvalidArgument(f"A stored secret is not sent to a new address. {advice}.")
    if kind == "redis" and old.url.startswith("rediss:"):  # MinIO has no setting for TLS.
        new = replace(new, url=new.url.replace("redis:", "rediss:", 1))
    return replace(new, options=options)


def _secret_parts(url: str) -> tuple[str, str]:
    """Return the credentials and the query of a URL."""
    parts = urlsplit(url)
    return parts.netloc.rpartition("@")[0], parts.query


def _with_secret_parts(target: Target, credentials: str, query: str) -> Target:
    url = target.address.replace("://", f"://{credentials}@", 1) if credentials else target.address
    return replace(target, url=f"{url}?{query}" if query else url)


def _unredacted(new: Target, old: Target | None) -> Target:
    """Put the stored parts of the URL back where `show` has redacted them."""
    given = _secret_parts(new.url)
    if not any(_REDACTED in part for part in given):
        return new
    stored = _secret_parts(old.url) if old and old.hosts == new.hosts else ("", "")
    parts = []
    for part, kept in zip(given, stored, strict=True):
        if _REDACTED in part and not (kept and part in {_REDACTED, kept}):
            raise InvalidArgument(
                f"{_REDACTED} only stands for the whole stored credentials or query of the same target and host. "
                "Give the real value."
            )
        parts.append(kept if part == _REDACTED else part)
    return _with_secret_parts(new, *parts)


def _shown_settings(target: Target) -> dict[str, str]:
    redacted = _with_secret_parts(
        target, *(part and _REDACTED for part in _secret_parts(target.url))
    )
    options, secrets = NOTIFY_KINDS[target.kind].options, _secrets(target.kind)
    return {
        key: value
        for key, value in settings_of(redacted).items()
        if options.get(key) not in secrets
    }


def _check_keys(kind: str, given: Mapping[str, str]) -> None:
    row = NOTIFY_KINDS[kind]
    useful = (row.address, *row.options, *row.switches)
    for key, value in given.items():
        if key == "cert_authority":
            if value:  # A caller of the API must not make the server read its own files.
                raise InvalidArgument(
                    "cert_authority names a file on the server. Use `objstore-node target add` with the option `ca` instead."
                )
        elif key not in {*useful, *row.unsupported, *row.ignored.split(), *_COMMON_KEYS}:
            raise InvalidArgument(
                f"notify_{kind} has no key {key[:40]!r}. Use {', '.join(useful)}."
            )


def _secrets(kind: str) -> list[str]:
    return [option.name for option in KINDS[kind].options if option.is_secret]


def _kind(line: ConfigLine) -> str:
    return line.subsystem.removeprefix("notify_")


def _name(line: ConfigLine) -> str:
    if line.target_id.endswith(DISABLED_SUFFIX):
        raise ValidationError(f"An ID must not end in {DISABLED_SUFFIX}.")
    return f"{_kind(line)}-{line.target_id or '_'}"


async def _stored(request: AdminRequest, line: ConfigLine) -> Target | None:
    """Return the line's target, enabled or not."""
    targets, name = request.backend.targets, _name(line)
    target = await targets.find(name) or await targets.find(name + DISABLED_SUFFIX)
    if target is not None and target.kind != _kind(line):
        raise _error(
            f"The name {target.name} belongs to a {target.kind} target. Choose another ID."
        )
    return target


def _error(message: str) -> AdminError:
    return AdminError(400, "XMinioConfigError", message)


def _missing(line: ConfigLine) -> AdminError:
    return _error(f"The subsystem {line.subsystem} has no target {line.target_id or '_'}.")


def _from_variables(target: Target) -> AdminError:
    return _error(
        f"The target {target.name} comes from MINIO_NOTIFY_* variables or from MinIO's stored settings. "
        "Set those variables instead, and restart the server with its service manager."
    )


async def show(request: AdminRequest, line: ConfigLine) -> str:
    """Return one line for each target of the subsystem, without secrets."""
    request.require_on_store("objstore:ListTargets")
    kind = _kind(line)
    if not line.target_id:
        found = [one for one in await request.backend.targets.list(f"{kind}-") if one.kind == kind]
    elif target := await _stored(request, line):
        found = [target]
    else:
        raise _missing(line)
    nothing = f"{line.subsystem} enable=off {NOTIFY_KINDS[kind].address}= \n"
    return "".join(map(shown_line, found)) or nothing


def shown_line(target: Target) -> str:
    target_id = target.name.partition("-")[2].removesuffix(DISABLED_SUFFIX)
    values = {"enable": "off" if target.name.endswith(DISABLED_SUFFIX) else "on"}
    values |= _shown_settings(target)
    pairs = (
        f'{key}="{value}"' if " " in value else f"{key}={value}" for key, value in values.items()
    )
    return f"notify_{target.kind}{'' if target_id == '_' else f':{target_id}'} {' '.join(pairs)} \n"


async def change(request: AdminRequest, line: ConfigLine) -> None:
    request.require_on_store(_MANAGE)
    await _save(request, line, line.pairs())


async def reset(request: AdminRequest, line: ConfigLine) -> None:
    """Remove a target, or clear some of its settings."""
    request.require_on_store(_MANAGE)
    old = await _stored(request, line)
    if old is None:
        if line.target_id:
            raise _missing(line)
    elif keys := line.keys():
        enable = "off" if old.name.endswith(DISABLED_SUFFIX) else "on"
        await _save(request, line, {"enable": enable} | dict.fromkeys(keys, ""))
    elif old.source == "environment":
        raise _from_variables(old)
    else:
        await request.backend.targets.remove(_name(line) + DISABLED_SUFFIX)
        await request.backend.targets.remove(_name(line))


async def _save(request: AdminRequest, line: ConfigLine, given: Mapping[str, str]) -> None:
    """Store a target. As on MinIO, a line without `enable` enables it, and an enabled target must accept a connection."""
    targets, old = request.backend.targets, await _stored(request, line)
    try:
        is_enabled = TargetSettings(lambda key: given.get(key, "on")).is_on("enable")
        if old is None and not is_enabled and not given.get(NOTIFY_KINDS[_kind(line)].address):
            return
        new = changed_target(line, old, given)
    except InvalidArgument as error:
        raise _error(error.message) from error
    if old is not None and old.source == "environment":
        if is_enabled and settings_of(new) == settings_of(old):
            return
        raise _from_variables(old)
    if is_enabled and new != old:
        await _require_connection(request, new)
    disabled = new.name + DISABLED_SUFFIX
    await targets.put(new if is_enabled else replace(new, name=disabled))
    await targets.remove(disabled if is_enabled else new.name)


async def _require_connection(request: AdminRequest, target: Target) -> None:
    clock = request.backend.clock
    if problem := await target_problem(target, clock, sends=False, timeout_s=_CONNECT_S):
        raise _error(
            f"The target was not saved: {problem}. Start it first, or use `objstore-node target add` instead, "
            "which accepts a target that is offline and can trust a private CA."
        )
