"""Diagnosis: collects the problems of every node, and finds settings that differ between nodes."""

from __future__ import annotations

import asyncio
import hmac
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias, TypeVar

import msgspec

from objstore.config.root_keys import RootKeys
from objstore.config.setting_table import Kind, Scope, SettingRow
from objstore.config.settings import Settings, setting_rows, value_of
from objstore.drive_management.inventory import DriveInventory
from objstore.model.errors import ObjstoreError
from objstore.observability.readiness import Readiness
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import is_unknown_method

if TYPE_CHECKING:
    from objstore.cluster.peers.peers import Peers

__all__ = [
    "DAMAGED_ETCD_MEMBER",
    "DRIVE_HEALING",
    "LINKS",
    "NODE_CHECK_S",
    "PROBLEMS",
    "UNKNOWN",
    "UNRECOVERABLE",
    "Diagnosis",
    "NodeCondition",
    "Problem",
    "Severity",
    "attempt",
    "drive_problems",
    "no_response",
    "problems_in",
    "shared_settings",
    "slow_drives",
]

T = TypeVar("T")
Severity: TypeAlias = Literal["skipped", "unknown", "warning", "error", "loss", "outage"]

DAMAGED_ETCD_MEMBER: Final = "etcd keeps exiting"
"""The phrase that identifies a damaged etcd member in a node's notice. It is a wire format, because a notice is only text."""
DRIVE_HEALING: Final = "drive-healing"
"""The name of a drive's problem while its contents are moving, or will move without an operator."""
LINKS: Final = "links"
"""The name of the problem of nodes that cannot reach some of the others."""
UNKNOWN: Final = "unknown"
"""The name of the problem that stands for a check which could not be made."""
UNSUPPORTED: Final = "unsupported"
"""Likewise, if the node lacks the check, because it is still starting or runs an older release."""
UNRECOVERABLE: Final = "scrub"
"""The name of the problem of objects that cannot be repaired."""
_SEVERITIES: Final[Mapping[str, Severity]] = {
    UNSUPPORTED: "skipped",
    UNKNOWN: "unknown",
    "nodes": "error",
    UNRECOVERABLE: "loss",
    "data": "loss",
    "reads": "outage",
    "writes": "outage",
}
"""The problems that are no warnings. They are listed by name, because notices and older releases carry no severity."""


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """Something that an operator should fix."""

    name: str
    text: str
    """The cause and the remedy."""
    nodes: tuple[str, ...] = ()
    """The addresses of the nodes that have it. Empty for a problem of the whole cluster."""
    is_blocking: bool = False
    """These nodes are not ready because of it."""
    severity: Severity = "warning"
    """`skipped`: the node lacks a check. `unknown`: a check failed. `warning`: something needs attention. `error`: a node is
    offline or not ready. `loss`: data is or may be lost. `outage`: requests fail."""

    def __post_init__(self) -> None:
        if self.severity == "warning":
            severity = _SEVERITIES.get(self.name, "error" if self.is_blocking else "warning")
            msgspec.structs.force_setattr(self, "severity", severity)


class NodeCondition(msgspec.Struct, frozen=True, kw_only=True):
    """What one node reports about itself."""

    failed_checks: dict[str, str] = {}
    notices: dict[str, str] = {}
    settings: dict[str, str] = {}
    """The settings that must be equal on all nodes. Empty early in the start."""
    remote_notices: tuple[str, ...] = ()
    """The notices whose cause is not on this node."""


NODE_CHECK_S: Final = 5.0
_CHECK_S: Final = 10.0
PROBLEMS: Final = Method[None, list[Problem]]("cluster.problems", 10.0)
_CONDITION: Final = Method[None, NodeCondition]("node.condition", NODE_CHECK_S)

_KMS_SECRET: Final = "kms_secret_key"  # noqa: S105 - the name of a setting
_COMPARED: Final = {
    row.name: row
    for row in setting_rows()
    if row.scope in {Scope.SHARED, Scope.ALL_OR_NONE, Scope.IF_ANY}
    and row.name != f"{_KMS_SECRET}_file"
}
"""The file of the secret key is another way to give the same setting."""
_DIGESTED: Final = {Kind.SECRET: "secret", Kind.USERS: "list", Kind.PROVIDERS: "list"}
"""The kinds whose values never leave a node, each with the word that a message uses for a value."""
_USUAL_EFFECT: Final = "the behavior of the cluster depends on which node does the work"
_EFFECTS: Final = {
    "root_access_key": "each node rejects the root key of the other",
    "root_secret_key": "each node rejects the root secret of the other",
    "users": "some nodes reject the keys of some users",
    "default_storage_class": "the redundancy of an object depends on the node that receives it",
    "region": "the region of a new bucket depends on the node that creates it",
    "auto_encryption": "all upgraded nodes encrypt new objects",
    "ldap_servers": "some nodes reject LDAP users, and while one of them is the coordinator, removed users keep their access",
    "audit_log": "the audit log lacks the requests of some nodes",
}


def shared_settings(settings: Settings, root_keys: RootKeys) -> dict[str, str]:
    """Return the settings that the nodes compare, as text. A secret is replaced by a keyed digest.

    The texts are a wire format. A node of release 0.1.0 sends only the root keys, `default_storage_class` and `region`.
    """

    def digest(label: str, secret: str) -> str:
        key = root_keys.store_key.reveal().encode()
        return hmac.new(key, f"{label}\0{secret}".encode(), "sha256").hexdigest()

    users = sorted((u.name, u.access_key, u.secret_key.reveal()) for u in settings.access.users)
    providers = sorted(msgspec.json.encode(one).decode() for one in settings.access.oidc_providers)
    values = {name: value_of(settings, row) for name, row in _COMPARED.items()} | {
        "root_access_key": root_keys.access_key,
        "root_secret_key": digest("root secret", root_keys.secret_key.reveal()),
        "users": digest("users", msgspec.json.encode(users).decode()),
        "oidc_providers": digest("OIDC providers", "".join(providers)),
        _KMS_SECRET: settings.kms.kms_secret_key or settings.kms.kms_secret_key_file,
    }
    return {name: _text_of(_COMPARED[name], value) for name, value in values.items()}


def _text_of(row: SettingRow, value: Any) -> str:
    if row.scope is Scope.ALL_OR_NONE:
        return "set" if value else "not set"
    if row.kind is Kind.FLAG:
        return str(value).lower()
    if row.kind is Kind.SECONDS:
        return f"{value:.15g}"
    return (",".join(sorted(set(value))) if row.kind is Kind.TEXTS else str(value)) or "none"


async def attempt(
    subject: str, check: Callable[[], Awaitable[T]], failed: list[Problem]
) -> T | None:
    """Return the result of a check. If it fails or takes too long, add a problem to `failed` and return None."""
    try:
        async with asyncio.timeout(_CHECK_S):
            return await check()
    except (ObjstoreError, TimeoutError) as error:
        name = (
            UNSUPPORTED
            if isinstance(error, ObjstoreError) and is_unknown_method(error)
            else UNKNOWN
        )
        # The transport cannot tell a read from a write, but a check changes nothing.
        cause = str(error).replace(": the outcome is unknown", "") or "no response in time"
        failed.append(Problem(name=name, text=f"{subject} could not be checked: {cause}"))
        return None


def no_response(subject: str, address: str) -> Problem:
    text = f"{subject} could not be checked: the node did not respond"
    return Problem(name=UNKNOWN, text=text, nodes=(address,))


def problems_in(conditions: Mapping[str, NodeCondition]) -> list[Problem]:
    """Combine the reports of nodes, given by address. A problem that several nodes report is listed once. Pure."""
    reporters: dict[tuple[bool, str, str], list[str]] = {}
    for address, condition in conditions.items():
        for is_blocking, found in ((True, _failed(condition)), (False, condition.notices)):
            for name, text in found.items():
                nodes = reporters.setdefault(
                    (is_blocking, LINKS if name == "nodes" else name, text), []
                )
                if address and (is_blocking or name not in condition.remote_notices):
                    nodes.append(address)
    problems = [
        Problem(name=name, text=text, nodes=tuple(nodes), is_blocking=is_blocking)
        for (is_blocking, name, text), nodes in reporters.items()
    ]
    problems.sort(key=lambda problem: not problem.is_blocking)
    return [*problems, *_differences(conditions)]


async def slow_drives(inventory: DriveInventory) -> list[Problem]:
    return [
        Problem(
            name="slow-drive",
            text=f"drive {one.path} is slow: {one.slowness}. {inventory.next_step(one)}".rstrip(),
            nodes=(one.address,) if one.address else (),
        )
        for one in inventory.counted()
        if one.slowness
    ]


async def drive_problems(inventory: DriveInventory) -> list[Problem]:
    """Name the drives of all nodes that are slow, offline, full, or retired but not yet empty."""
    await inventory.work()
    found, unreached = await slow_drives(inventory), defaultdict(list)
    for drive in inventory.counted():
        if not drive.is_node_up:
            unreached[drive.address].append(drive.path)
        elif drive.cause or drive.is_full or drive.mark:
            state = "full" if drive.is_full else f"offline: {drive.cause}"
            state = state if drive.cause or drive.is_full else "online"
            text = f"drive {drive.path} is {state}. {inventory.next_step(drive)}"
            name = DRIVE_HEALING if inventory.is_healing(drive) else "drive"
            found.append(Problem(name=name, text=text.rstrip(), nodes=(drive.address,)))
    for address, paths in unreached.items():
        text = f"this node is offline or still starting, so its drives count as offline: {', '.join(paths)}"
        found.append(Problem(name="drive", text=text, nodes=(address,)))
    return found


def _failed(condition: NodeCondition) -> dict[str, str]:
    """Return the failed checks, with the startup step as part of the state."""
    failed = dict(condition.failed_checks)
    if step := failed.pop("step", ""):
        failed["state"] += f": {step}"
    return failed


def _differences(conditions: Mapping[str, NodeCondition]) -> Iterator[Problem]:
    for name, row in _COMPARED.items():
        groups: dict[str, list[str]] = {}
        for address, condition in sorted(conditions.items()):
            if name in condition.settings:
                groups.setdefault(condition.settings[name], []).append(address)
        if len(groups) < 2:
            continue
        word = _DIGESTED.get(row.kind) if row.scope is Scope.SHARED else None
        values = "; ".join(
            f"{f'{word} {number}' if word else value} on {', '.join(nodes)}"
            for number, (value, nodes) in enumerate(groups.items(), 1)
        )
        text = (
            f"{row.names[0]} differs ({values}), so {_EFFECTS.get(name, _USUAL_EFFECT)}. "
            "Set the same value on all nodes, and restart those that change."
        )
        yield Problem(name=name, text=text)


class Diagnosis:
    """Serves the diagnosis from the moment a node listens, so that it also explains a start that does not finish."""

    def __init__(self, readiness: Readiness) -> None:
        self.settings: dict[str, str] = {}
        self.store_checks: dict[str, Callable[[], Awaitable[Sequence[Problem]]]] = {}
        """Find the problems that belong to no single node, by their subject."""
        self._readiness = readiness
        self._address = ""
        self._others: Sequence[RemoteNode] = ()

    def serve(self, peers: Peers) -> None:
        self._address, self._others = peers.address, peers.others
        peers.router.register(_CONDITION, self._condition)
        peers.router.register(PROBLEMS, self.problems)

    async def problems(self, _request: None = None) -> list[Problem]:
        """Return the problems of the store and of all nodes."""
        conditions = await self._conditions()
        found = problems_in(conditions)
        silent = (peer.address for peer in self._others if peer.address not in conditions)
        failed = [no_response("its readiness", address) for address in silent]
        for subject, check in self.store_checks.items():
            found += await attempt(subject, check, failed) or ()
        return found + failed

    async def differing_settings(self) -> list[Problem]:
        return list(_differences(await self._conditions()))

    async def _conditions(self) -> dict[str, NodeCondition]:
        responses = (await _CONDITION.broadcast(self._others, None)).responses
        remote = {peer.address: condition for peer, condition in responses.items()}
        return {self._address: await self._condition(None)} | remote

    async def _condition(self, _request: None) -> NodeCondition:
        return NodeCondition(
            failed_checks=self._readiness.problems(),
            notices=self._readiness.notices(),
            settings=self.settings,
            remote_notices=self._readiness.remote_notices(),
        )
