"""Routes of `mc admin config get`, `set` and `reset`, and of the restart that scripts send afterwards."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from objstore.api.minio import config_compression, config_targets
from objstore.api.minio.config_line import ConfigLine
from objstore.api.minio.quota_and_status import node_states
from objstore.api.minio.request import AdminError, AdminRequest, Route
from objstore.config.minio.classification import Effect, rule_for
from objstore.config.minio.notify import NOTIFY_KINDS

__all__ = ["ROUTES"]

_APPLIED: Final = ((b"x-minio-config-applied", b"true"),)
"""Without it, `mc` asks for a restart."""


class _Subsystem(NamedTuple):
    show: Callable[[AdminRequest, ConfigLine], Awaitable[str]]
    change: Callable[[AdminRequest, ConfigLine], Awaitable[None]]
    reset: Callable[[AdminRequest, ConfigLine], Awaitable[None]]


_TARGET: Final = _Subsystem(config_targets.show, config_targets.change, config_targets.reset)
_SUBSYSTEMS: Final = {
    "compression": _Subsystem(
        config_compression.show, config_compression.change, config_compression.reset
    ),
    **{f"notify_{kind}": _TARGET for kind in NOTIFY_KINDS},
}
_MAIN_KEYS: Final = {
    "region": "name",
    "site": "region",
    "storage_class": "standard",
    "api": "cors_allow_origin",
    "identity_ldap": "server_addr",
    "identity_openid": "config_url",
}
"""The key that the advice names if a request names none."""


def _subsystem(line: ConfigLine) -> _Subsystem:
    if found := _SUBSYSTEMS.get(line.subsystem):
        return found
    message = f"`mc admin config` is not implemented for {line.subsystem}. {_alternative(line)}"
    raise AdminError(501, "NotImplemented", message)


def _alternative(line: ConfigLine) -> str:
    """Say what replaces the settings of a line, from the table that also classifies MinIO's variables."""
    if line.subsystem.startswith("notify_"):
        return f"Use one of these instead: {', '.join(f'notify_{kind}' for kind in NOTIFY_KINDS)}."
    keys = re.findall(r"(?:^| )([a-z_]{1,64})=", line.arguments)[:16]
    names = [
        f"MINIO_{line.subsystem}_{key}".upper()
        for key in keys or [_MAIN_KEYS.get(line.subsystem, "enable")]
        if key != "comment"
    ]
    carried = [name for name in names if rule_for(name).effect is Effect.CARRIED]
    notes = sorted({rule_for(name).note for name in names if name not in carried} - {""})
    if carried:
        notes.insert(0, f"set {', '.join(carried)} for `objstore-node server` instead")
    advice = "; ".join(notes) or "objstore needs no such setting, so remove this command instead"
    return f"Advice: {advice}."


async def _get(request: AdminRequest) -> bytes:
    line = ConfigLine.parse(request.optional("key"))
    return (await _subsystem(line).show(request, line)).encode()


async def _set(request: AdminRequest) -> None:
    line = ConfigLine.parse(request.body.decode(errors="replace"))
    await _subsystem(line).change(request, line)


async def _reset(request: AdminRequest) -> None:
    line = ConfigLine.parse(request.body.decode(errors="replace"))
    await _subsystem(line).reset(request, line)


async def _service(request: AdminRequest) -> dict[str, Any]:
    """Accept a restart, and report the nodes. No process restarts, because every change is already in effect."""
    if request.optional("action") != "restart":
        raise AdminError(
            501,
            "NotImplemented",
            "`mc admin service` is not implemented, except for `restart`. "
            "Stop the server with its service manager instead. It first completes the running requests.",
        )
    request.require_on_store("objstore:GetCluster")
    results = [
        {"host": address, **({} if state == "online" else {"err": "the node does not respond"})}
        for address, state in (await node_states(request)).items()
    ]
    return {
        "action": "restart",
        "dryRun": request.optional("dry-run") == "true",
        "results": results,
    }


ROUTES: Final = (
    Route("GET", "get-config-kv", "ConfigUpdate", _get, encrypts=True),
    Route("PUT", "set-config-kv", "ConfigUpdate", _set, decrypts=True, headers=_APPLIED),
    Route("DELETE", "del-config-kv", "ConfigUpdate", _reset, decrypts=True, headers=_APPLIED),
    Route("POST", "service", "ServiceRestart", _service),
)
