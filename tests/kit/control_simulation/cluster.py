"""A simulated cluster with its clients, its trace, and the checks of the safety properties."""

from __future__ import annotations

import asyncio
import random
import traceback
from binascii import a2b_base64
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, MutableMapping
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn

import apsw
import structlog

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.peers.secret import new_secret
from objstore.config.control_address import KEY_PREFIX
from objstore.config.settings import build_settings
from objstore.drive_management.startup.control_mirror import mirror_in
from objstore.etcd.drives.placement import mirror_file
from objstore.model.errors import ObjstoreError
from objstore.model.startup import StartupError
from objstore.replication.erasure_code_goals import TWO_NODES
from tests.kit.control_simulation.etcd import Entry, EtcdModel
from tests.kit.control_simulation.host import Host, Node
from tests.kit.control_simulation.loop import PROCESS

__all__ = ["OUT_AFTER_S", "Cluster", "Violation"]

OUT_AFTER_S: Final = 4.0
_CHANGES: Final = "simulation/"
_CLUSTER_KEY: Final = (KEY_PREFIX + CLUSTER_KEY).encode()
_RECOVERIES_KEY: Final = f"{KEY_PREFIX}cluster/recoveries".encode()
_CONDITIONAL: Final = b"read in etcd "
_EXPECTED: Final = (ObjstoreError, StartupError, OSError, apsw.Error)


class Violation(Exception):
    """A property does not hold."""


class _Change(NamedTuple):
    exists: bool
    applies_at_once: bool
    """A client's change applies on every serving node at once. One that a node makes for itself must only never be lost."""


class Cluster:
    """Hosts with two drives each."""

    def __init__(
        self,
        folder: Path,
        etcd: EtcdModel,
        chance: random.Random,
        *,
        size: int,
        drive_tolerance: int,
    ) -> None:
        self.etcd, self.loop, self.network = etcd, etcd.loop, etcd.network
        self.trace: list[str] = []
        self.events = Counter[str]()
        self.on_event: dict[str, Callable[[Host], object]] = {}
        self.acknowledged: dict[str, _Change] = {}
        self._chance, self._numbers, self._started_s = chance, count(), self.loop.now_s
        self.head = Entry(0, {})
        """The entry that etcd has committed last."""
        self._etcd_clusters: list[int] = []
        secret = folder / "secret"
        secret.touch(0o600)
        secret.write_text(new_secret(bytes(32)).text)
        names = "abcdef"[:size]
        self.marks_out = chance.choice([False, True]) and size > 3
        shared = {
            "join": tuple(f"{name}:1" for name in names),
            "cluster_secret_file": secret,
            "initial_drive_tolerance": drive_tolerance,
            "node_out_after_s": OUT_AFTER_S * self.marks_out,
            # The default code of two drives in each node needs every node, so none would be marked out.
            "initial_data_tolerance": TWO_NODES if self.marks_out else "auto",
        }
        self.hosts = [
            Host(
                name,
                build_settings(
                    shared
                    | {
                        "peer_address": f"{name}:1",
                        "dirs": (folder / name / "1", folder / name / "2"),
                    }
                ),
                etcd,
                self._is_coordinator,
            )
            for name in names
        ]
        etcd.on_commit, etcd.on_transaction = self._check_commit, self._check_transaction
        structlog.configure(processors=[self._log])

    def close(self) -> None:
        for host in self.hosts:
            host.kill()
        apsw.connection_hooks.clear()

    def note(self, text: str, source: str = "*") -> None:
        self.trace.append(f"{self.loop.now_s - self._started_s:8.3f} {source} {text}")

    def violate(self, text: str) -> None:
        """End the run, also from inside a handler that would catch an exception."""

        def end() -> NoReturn:
            raise Violation(text)

        self.loop.after_steps(1, end)

    def spawn(self, host: Host, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        return self.loop.create_task(work, context=host.process.context.copy())

    def running(self) -> dict[Host, Node]:
        return {host: host.node for host in self.hosts if host.node and host.process.is_running}

    def _is_coordinator(self, host: Host) -> bool:
        return host is next(
            (h for h, node in self.running().items() if node.etcd.home.control.is_following), None
        )

    def _log(self, _logger: object, _level: str, fields: MutableMapping[str, Any]) -> NoReturn:
        event, error, name = fields.pop("event"), fields.pop("exc_info", None), PROCESS.get().host
        self.events[event] += 1
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        details = " ".join(f"{key}={value}" for key, value in fields.items() if key != "step")
        self.note(f"{event} {details} {error or ''}".rstrip()[:260], name)
        if isinstance(error, Exception) and not isinstance(error, _EXPECTED):
            self.violate(f"crash: {''.join(traceback.format_exception(error))}")
        if event in self.on_event:
            self.on_event.pop(event)(next(host for host in self.hosts if host.name == name))
        raise structlog.DropEvent

    # --- clients

    async def change(self, host: Host, node: Node, *, is_by_client: bool) -> bool:
        """Create, rewrite or delete an item through a node. Return whether that was acknowledged."""
        control, is_calm = node.etcd.home.control, self._is_calm()
        store, key, exists = (
            node.store if is_by_client else control,
            f"{_CHANGES}{next(self._numbers)}",
            True,
        )
        with suppress(ObjstoreError, apsw.Error):
            items = [item for item in await control.list(_CHANGES) if item.key in self.acknowledged]
            if items and self._chance.random() < 0.5:
                item, exists = self._chance.choice(items), self._chance.random() < 0.7
                key, value = item.key, b"%s%d" % (_CONDITIONAL, control.position.recoveries)
                if exists:
                    return bool(await store.put(key, value, expected_revision=item.revision))
                del self.acknowledged[key]
            if await (store.put(key, b"") if exists else store.delete(key)):
                # A node that the others cannot hear may lose what it writes for itself. Nothing can act on such a change.
                if is_by_client or self._is_heard(host):
                    # With drive tolerance 1, a node that reaches no majority also acknowledges, as the manual says.
                    applies_at_once = control.is_rebuilt_if_lost() or (is_calm and self._is_calm())
                    self.acknowledged[key] = _Change(exists, is_by_client and applies_at_once)
                    self.note(
                        f"acknowledged to {'a client' if is_by_client else 'itself'}: {'put' if exists else 'delete'} {key}",
                        host.name,
                    )
                    self.check_serving_nodes()
                return True
        return False

    def _is_calm(self) -> bool:
        hosts = [
            host
            for host in self.running()
            if self._is_heard(host) and host.process.disk_s < 1 and not host.failed
        ]
        return hosts == self.hosts and not self.network.cut

    def _is_heard(self, host: Host) -> bool:
        views = (view for node in self.running().values() for view in node.peers.views())
        return all(
            view.state in {"self", "alive"} for view in views if view.address == host.address
        )

    # --- properties

    def missing(self, keys: Collection[str]) -> list[str]:
        return [key for key, change in self.acknowledged.items() if (key in keys) != change.exists]

    def missing_on(self, node: Node) -> list[str]:
        items = node.etcd.home.control.files.reader.list(_CHANGES, after="", limit=0)
        return self.missing({item.key for item in items})

    def forgive(self, drives: Collection[Path]) -> None:
        """Stop expecting the changes that the newest mirror on these drives lacks."""
        with closing(ControlReader(mirror_file(max(drives, key=mirror_in)))) as reader:
            for key in self.missing(
                {item.key for item in reader.list(_CHANGES, after="", limit=0)}
            ):
                del self.acknowledged[key]

    def check_serving_nodes(self) -> None:
        for host, node in self.running().items():
            with suppress(apsw.Error):
                for key in self.missing_on(node) if node.is_serving else ():
                    if self.acknowledged[key].applies_at_once:
                        self.violate(f"lost change: {host} serves without the change of {key}")

    def _check_commit(self, entry: Entry) -> None:
        self.head = entry
        if entry.events and _CLUSTER_KEY in entry.items:
            if entry.cluster not in self._etcd_clusters:
                self._etcd_clusters.append(entry.cluster)
                self.note(f"etcd number {_recoveries(entry)} is in use")
                for key in self.missing(
                    {key.decode().removeprefix(KEY_PREFIX) for key in entry.items}
                ):
                    self.violate(f"lost change: the rebuilt etcd lacks the change of {key}")
            if entry.cluster != self._etcd_clusters[-1]:
                self.violate(
                    f"two clusters: etcd number {_recoveries(entry)} takes a write, although it was replaced"
                )

    def _check_transaction(self, head: Entry, request: dict[str, Any]) -> None:
        """A condition from another etcd would hold only by chance. The rollback marker may still reject the write."""
        value = a2b_base64(request["success"][0].get("request_put", {}).get("value", ""))
        is_marked = a2b_base64(request["compare"][-1]["key"]) in head.items
        if (
            value.startswith(_CONDITIONAL)
            and is_marked
            and "failure" in request
            and int(value.split()[-1]) != _recoveries(head)
        ):
            self.violate("lost change: a conditional write was repeated across a rebuild")


def _recoveries(entry: Entry) -> int:
    return int(entry.items.get(_RECOVERIES_KEY, {}).get("value", 0))
