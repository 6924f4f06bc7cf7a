"""A cluster of real nodes with several drives each, which remembers its objects and can tell how they are stored."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

from objstore.model.limits import KIB, MIB
from tests.kit.machines.corruptions import shard_files
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, http_get
from tests.kit.machines.tuning import BUSY_MACHINE, with_timeouts
from tests.kit.waiting import wait_until

__all__ = [
    "BUCKET",
    "CODES",
    "COPIES",
    "RELEASED_CODES",
    "CodedCluster",
    "Codes",
    "queued_repairs",
    "scheme_of",
]

BUCKET: Final = "coded"
ATTEMPTS: Final = 5
_REDUCED: Final = "REDUCED_REDUNDANCY"
_SIZES: Final = (100, 40 * KIB, 300 * KIB, MIB + 1, 12 * MIB + 7)
"""Inline, copies, one shard per node, one block, and several blocks."""
_PARTS: Final = (5 * MIB, 200 * KIB)
_TUNED: Final = BUSY_MACHINE | {
    "objstore.etcd.member.local_member.RETRY_MAX_S": 1.0,
    "objstore.jobs.cleanup.gc._IDLE_S": 0.5,
    "objstore.jobs.healing.rebalance._IDLE_S": 0.5,
    "objstore.jobs.healing.repair._IDLE_S": 0.5,
    **with_timeouts(fallback_s=2.0),
}


class Codes(NamedTuple):
    """The schemes that docs/redundancy.md gives a cluster, as `locate` shows them."""

    medium: str
    large: str
    reduced_medium: str
    reduced_large: str
    small: str = "1+2"

    def expected(self, size: int, *, is_reduced: bool = False) -> str | None:
        if size <= 16 * KIB:
            return None
        if size <= 128 * KIB:
            return "1+1" if is_reduced else self.small
        if size <= 512 * KIB:
            return self.reduced_medium if is_reduced else self.medium
        return self.reduced_large if is_reduced else self.large


COPIES: Final = Codes("1+2", "1+2", "1+1", "2+1")
CODES: Final = {
    3: Codes("4+4", "5+4", "1+1", "2+1", small="2+4"),
    4: Codes("4+4", "8+4", "3+1", "3+1", small="2+4"),
}
"""The default, by the number of nodes with four drives."""
RELEASED_CODES: Final = Codes("2+2", "8+4", "3+1", "3+1")
"""Four nodes with drive tolerance 1."""


def scheme_of(cluster: MixedCluster, bucket: str, key: str) -> str | None:
    query = urlencode({"bucket": bucket, "key": key})
    scheme: str | None = cluster.admin(min(cluster.processes), f"explain?{query}")["scheme"]
    return scheme


def queued_repairs(cluster: MixedCluster) -> float:
    pages = "".join(http_get(f"{cluster.url(n)}/_/metrics").decode() for n in cluster.processes)
    return sum(map(float, re.findall(r"(?m)^objstore_repair_queue_extents\S* (\S+)$", pages)))


class CodedCluster(MixedCluster):
    """Clients and commands use the running node with the lowest number. `roots` replaces the directories, node by node."""

    def __init__(
        self,
        folder: Path,
        *,
        nodes: int,
        roots: Sequence[Path] = (),
        drives: int = 4,
        tuned: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(folder, nodes=nodes, drives=drives, tuned={**_TUNED, **(tuned or {})})
        self.bodies: dict[str, bytes] = {}
        self.changed: dict[int, list[Path]] = {}
        """Other directories for a node, from its next start on."""
        self._roots = roots
        self._join: Sequence[str] = ()

    def directories(self, node: int) -> list[Path]:
        first = self._roots[4 * node : 4 * node + 4] or super().directories(node)
        return self.changed.get(node, list(first))

    @property
    def s3(self) -> Any:
        return self.client(min(self.processes), attempts=ATTEMPTS)

    def ask(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.cluster_command(min(self.processes), *words)

    def operate(self, *words: str) -> str:
        """Run a `cluster` command that must succeed, and return its output."""
        done = self.ask(*words, *("--timeout", "280") * (words == ("wait",)))
        assert done.returncode == 0, f"{done.stdout}{done.stderr}\n{self.log_tails()}"
        return done.stdout

    def tolerance(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.run(CURRENT, "tolerance", *words, "--url", self.url(min(self.processes)))

    def bootstrap(self, count: int, code: Path = CURRENT, options: Sequence[str] = ()) -> None:
        """Start a cluster of the first `count` nodes, and create the bucket."""
        self._join = ("--join", ",".join(map(self.peer_address, range(count))))
        for node in range(count):
            self.start(node, code, options)
        for node in range(count):
            self.wait_ready(node)
        self.operate("wait")
        self.s3.create_bucket(Bucket=BUCKET)

    def start(self, node: int, code: Path = CURRENT, options: Sequence[str] = ()) -> None:
        super().start(node, code, (*options, *self._join))

    def revive(self, node: int) -> None:
        self.start(node)
        self.wait_ready(node)

    def put(self, keys: Iterable[str], size: int, **arguments: str) -> None:
        s3 = self.s3
        for key in keys:
            body = Random(key).randbytes(size)
            s3.put_object(Bucket=BUCKET, Key=key, Body=body, **arguments)
            self.bodies[key] = body

    def fill(self, prefix: str) -> None:
        """Store an object of each size class, encrypted and reduced ones, one in parts, and copies."""
        for size in _SIZES:
            self.put([f"{prefix}/{size}"], size)
        for size in _SIZES[2:4]:
            self.put([f"{prefix}/encrypted-{size}"], size, ServerSideEncryption="AES256")
            self.put([f"{prefix}/reduced-{size}"], size, StorageClass=_REDUCED)
        self._put_in_parts(f"{prefix}/parts")
        for source in (f"{prefix}/{_SIZES[3]}", f"{prefix}/parts"):
            self.s3.copy_object(
                Bucket=BUCKET, Key=f"{source}-copy", CopySource=f"{BUCKET}/{source}"
            )
            self.bodies[f"{source}-copy"] = self.bodies[source]

    def _put_in_parts(self, key: str) -> None:
        s3, target = self.s3, {"Bucket": BUCKET, "Key": key}
        target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
        bodies = [Random(f"{key}{size}").randbytes(size) for size in _PARTS]
        parts = [
            {"PartNumber": n, "ETag": s3.upload_part(**target, PartNumber=n, Body=body)["ETag"]}
            for n, body in enumerate(bodies, 1)
        ]
        s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
        self.bodies[key] = b"".join(bodies)

    def delete_reduced(self) -> None:
        """`REDUCED_REDUNDANCY` does not promise to survive a second loss."""
        for key in [key for key in self.bodies if "reduced" in key]:
            self.s3.delete_object(Bucket=BUCKET, Key=key)
            del self.bodies[key]

    def verify(self) -> None:
        """List all objects, and read each one whole and in a range, through all running nodes in turn."""
        clients = [self.client(node, attempts=ATTEMPTS) for node in self.processes]
        listed = clients[0].list_objects_v2(Bucket=BUCKET)["Contents"]
        assert {item["Key"] for item in listed} == self.bodies.keys()
        for number, (key, body) in enumerate(self.bodies.items()):
            s3, target = clients[number % len(clients)], {"Bucket": BUCKET, "Key": key}
            first, last = sorted(Random(key).sample(range(len(body)), 2))
            whole = s3.get_object(**target)["Body"].read()
            part = s3.get_object(**target, Range=f"bytes={first}-{last}")["Body"].read()
            assert (whole == body, part == body[first : last + 1]) == (True, True), key

    def unconverted(self, codes: Codes) -> dict[str, str | None]:
        """Return the objects that do not have their scheme, with the one that they have."""
        found = {key: scheme_of(self, BUCKET, key) for key in self.bodies}
        return {
            key: scheme
            for key, scheme in found.items()
            if scheme != codes.expected(len(self.bodies[key]), is_reduced="reduced" in key)
        }

    def wait_until_whole(self, codes: Codes) -> None:
        """Wait until every object has its scheme and all its shards."""
        self.operate("wait")
        wait_until(
            lambda: self.unconverted(codes), self.log_tails, accept=lambda left: not left, every_s=1
        )
        wait_until(lambda: not queued_repairs(self), self.log_tails, every_s=0.5)
        wait_until(lambda: self.ask("check"), accept=lambda done: not done.returncode, every_s=2)

    def shards(self) -> dict[Path, int]:
        """Return the allocated bytes of each shard file. Hard links divide them."""
        sizes = {}
        for path in shard_files(one for node in self.nodes for one in self.directories(node)):
            with suppress(FileNotFoundError):
                status = path.stat()
                sizes[path] = status.st_blocks * 512 // max(1, status.st_nlink)
        return sizes
