"""The complete list of what the simulation replaces in the product. It is never undone, so it needs a process of its own."""

from __future__ import annotations

import asyncio
import os
import random
import ssl
import sys
import time
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from objstore.cluster.peers import bulk_pool, credentials, dial, listener
from objstore.etcd.member import exit_diagnosis, program
from objstore.etcd.member import ports as member_ports
from objstore.etcd.member import process as etcd_process
from objstore.node_management.joining.peer_address import bind_peer_address
from objstore.operating_system import machine
from objstore.operating_system.machine import ThreadPool
from objstore.outbound.http import HttpConnection
from objstore.runtime.threads import Threads
from tests.kit.control_simulation import etcd_api, network
from tests.kit.control_simulation.etcd import EtcdModel
from tests.kit.machines.tuning import tune

__all__ = ["Seams"]

_EPOCH_S: Final = 1_800_000_000
_SMALL: Final = {
    "objstore.replication.data_rings.DATA_PARTITIONS": 8,
    "objstore.replication.erasure_code_choice.DATA_PARTITIONS": 8,
    "objstore.storage.format.DIRECTORIES_COUNT": 1,
    "objstore.placement.sample._LINES_COUNT": 2,
    "objstore.storage.layout._FAN_OUT": ["00"],
    "objstore.cluster.folder_io._THREADS": None,
    "objstore.cluster.control.writer.BALLAST_BYTES": 0,
    "objstore.etcd.member.local_member.hold_ballast": lambda _directory: None,
}


class Seams:
    """Create it once, after the product was imported, and call `install` for each seed."""

    def __init__(self) -> None:
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._names: dict[int, list[tuple[object, str]]] = {}
        for name, module in sys.modules.items():
            if name.startswith("objstore") or name in {"os", "time"}:
                for attribute, value in vars(module).items():
                    self._names.setdefault(id(value), []).append((module, attribute))
        self._shipped: list[object] = []
        self._seed = random.Random.seed
        tune(_SMALL)

    def replace(self, shipped: object, model: object) -> None:
        for module, attribute in self._names[id(shipped)]:
            setattr(module, attribute, model)

    def install(self, etcd: EtcdModel, chance: random.Random) -> None:
        loop, net = etcd.loop, etcd.network
        installed = program.EtcdProgram(Path("etcd"), etcd_api.VERSION)
        models: dict[Any, object] = {
            # Time and chance
            time.monotonic: loop.time,
            time.clock_gettime: lambda _clock: loop.now_s,
            time.time_ns: lambda: int((_EPOCH_S + loop.now_s) * 1e9),
            os.urandom: chance.randbytes,
            # The network, without TLS
            bind_peer_address: lambda *_: asyncio.sleep(0, []),
            dial.dial: net.dial,
            listener.PeerListener: partial(network.Listener, net),
            bulk_pool.BulkPool: partial(network.BulkPool, net),
            credentials.credentials_of: lambda _secret: None,
            credentials.etcd_pem_files: lambda *_: (b"", b""),
            credentials.etcd_client_context: lambda _secrets: self._tls,
            # The etcd process
            program.find_program: lambda **_: asyncio.sleep(0, installed),
            etcd_process.running_etcd: etcd.running_etcd,
            exit_diagnosis.host_problem: lambda at, *_: (
                "" if at.is_dir() else "the drive has failed"
            ),
            HttpConnection: SimpleNamespace(open=partial(etcd_api.connect, etcd)),
            os.kill: etcd.kill,
            member_ports.port_problem: lambda *_: "",
            machine.has_seccomp: lambda: False,
            machine.release_ports: lambda _pid: None,
        }
        self._shipped = self._shipped or [
            *models
        ]  # Later, some keys are the previous seed's models.
        for shipped, model in zip(self._shipped, models.values(), strict=True):
            self.replace(shipped, model)
        seed = self._seed
        random.seed(chance.random())
        for owner, name, method in (
            (
                random.Random,
                "seed",
                lambda own, a=None: seed(own, chance.random() if a is None else a),
            ),
            # Threads, and the locks that a killed process would release
            (Threads, "submit", lambda _threads, call: loop.call_soon(call.run)),
            (ThreadPool, "submit", lambda pool, work: loop.run_in_executor(pool, work)),
            (sys.modules["objstore.storage.posix_drive"], "_flock", lambda *_, **__: None),
        ):
            setattr(owner, name, method)
