"""A standalone server or a cluster with catalog drives, which can tell where its replicas and leaders are."""

from __future__ import annotations

import re
import subprocess
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Final

from botocore.exceptions import ClientError

from objstore.model.limits import KIB
from tests.kit.machines.coded_cluster import BUCKET, CodedCluster
from tests.kit.machines.corruptions import shard_files
from tests.kit.machines.layouts import PARTITIONS, SMALL
from tests.kit.machines.mixed_cluster import CURRENT, http_get
from tests.kit.waiting import wait_until

__all__ = ["SsdStore"]

_SIZES: Final = (100, 40 * KIB, 600 * KIB)
_QUICK_RETURN: Final = {
    "objstore.metadata.replicas.leaders_and_voters.leader_balance.STEADY_S_MAX": 0.5
}


class SsdStore(CodedCluster):
    """`ssds` has the catalog directories of each node, from its next start on."""

    def __init__(
        self,
        folder: Path,
        *,
        nodes: int = 1,
        drives: int = 4,
        ssds: Sequence[int] = (),
        tuned: Mapping[str, Any] = SMALL,
    ) -> None:
        """The argument `ssds` gives their number by node."""
        tuned = {**_QUICK_RETURN, **tuned}
        super().__init__(folder, nodes=nodes, drives=drives, tuned=tuned)
        self.ssds = {node: [self.ssd(node, n) for n in range(k)] for node, k in enumerate(ssds)}
        self.options: Sequence[str] = ("--drive-out-after-s", "1s")
        self._log_starts: dict[int, int] = {}

    def ssd(self, node: int = 0, number: int = 0) -> Path:
        return self.folder / f"node-{node}" / f"ssd-{number}"

    def start(self, node: int, code: Path = CURRENT, options: Sequence[str] = ()) -> None:
        listed = [f"--catalog-dir={path}" for path in self.ssds.get(node, ())]
        self._log_starts[node] = len(self.log(node)) if self.log_path(node).exists() else 0
        super().start(node, code, (*self.options, *listed, *options))

    def begin(self, code: Path = CURRENT) -> None:
        if len(self.nodes) > 1:
            self.bootstrap(len(self.nodes), code)
        else:
            self.start(0, code)
            self.wait_ready(0)
            self.s3.create_bucket(Bucket=BUCKET)
        self.write("before")

    def restart_with(self, node: int, *ssds: Path) -> None:
        self.stop(node)
        self.ssds[node] = list(ssds)
        self.revive(node)

    def refusal(self, node: int = 0, code: Path = CURRENT) -> str:
        """Start a node that must exit with a startup error, and return its output in one line."""
        before = len(self.log(node))
        self.start(node, code)
        assert self.processes[node].wait(120) == 2, self.log_tails()
        del self.processes[node]
        return " ".join(self.log(node)[before:].split())

    def banner(self, node: int = 0) -> str:
        """Return the output since the last start became ready, in one line."""

        def printed() -> str:
            return self.log(node)[self._log_starts.get(node, 0) :].partition(" is ready after ")[2]

        wait_until(lambda: "Root keys" in printed(), self.log_tails)
        return " ".join(printed().split())

    def write(self, prefix: str) -> None:
        for size in _SIZES:
            self.put([f"{prefix}/{size}-{number}" for number in range(3)], size)

    @contextmanager
    def under_load(self) -> Iterator[Callable[[], None]]:
        """Upload during the block. Yield a function that waits for ten more acknowledgements."""
        ended, s3, prefix = threading.Event(), self.client(min(self.processes)), len(self.bodies)
        acknowledged: dict[str, bytes] = {}

        def upload() -> None:
            for number in count():
                key = f"load/{prefix}-{number}"
                body = Random(key).randbytes(_SIZES[number % 8 == 0])
                with suppress(ClientError):
                    s3.put_object(Bucket=BUCKET, Key=key, Body=body)
                    acknowledged[key] = body
                if ended.wait(0.1):
                    return

        def goes_on() -> None:
            wanted = len(acknowledged) + 10
            wait_until(lambda: len(acknowledged) >= wanted, self.log_tails)

        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(upload)
            try:
                yield goes_on
            finally:
                ended.set()
                running.result()
        self.bodies |= acknowledged

    def verify(self) -> None:
        """Read every acknowledged object. A failed upload may have been stored too."""
        s3 = self.s3
        for key, body in self.bodies.items():
            assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body, key
        ssds = [path for paths in self.ssds.values() for path in paths]
        assert not shard_files(ssds)

    def command(self, *words: object) -> subprocess.CompletedProcess[str]:
        return self.run(CURRENT, *map(str, words), "--url", self.url(min(self.processes)))

    def drive(self, path: Path) -> Any:
        cluster = self.admin(min(self.processes), "cluster")
        drives = (*cluster["drives"], *cluster["released"])
        return next(one for one in drives if one["directory"].endswith(str(path)))

    def wait_for(self, path: Path, next_step: str) -> None:
        wait_until(
            lambda: self.drive(path),
            self.log_tails,
            accept=lambda drive: next_step in drive["next_step"],
            every_s=0.2,
        )

    def metrics(self) -> str:
        return "".join(http_get(f"{self.url(n)}/_/metrics").decode() for n in self.processes)

    def leaders(self) -> Counter[str]:
        """Return the number of partitions that each drive leads, by its ID."""
        found = re.findall(r'(?m)^objstore_metadata_leaders\{drive="(.+)"\} (\S+)$', self.metrics())
        return +Counter({drive: int(float(number)) for drive, number in found})

    def wait_until_led_by(self, *paths: Path) -> None:
        def is_led() -> bool:
            leaders = self.leaders()
            return sum(leaders[self.drive(path)["drive_id"]] for path in paths) == PARTITIONS

        wait_until(is_led, lambda: f"{self.leaders()}\n{self.log_tails()}", every_s=0.2)

    def wait_until_healthy(self) -> str:
        """Wait until all replicas are where the ring assigns them, and return the output of `status`."""
        in_place = "objstore_data_in_place 1.0"
        wait_until(lambda: in_place in self.metrics(), self.log_tails, every_s=0.2)
        return wait_until(
            lambda: self.command("status"),
            self.log_tails,
            accept=lambda done: "Health: healthy" in done.stdout,
            every_s=0.5,
        ).stdout
