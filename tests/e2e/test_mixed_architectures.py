"""A cluster in which one node and its etcd member run on emulated arm64."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.machines.mixed_cluster import MixedCluster, node_environment
from tests.needs import ARM64_BIN, require

pytestmark = [pytest.mark.system, pytest.mark.extended]
SIZES = (0, 1_000, 300_001, 3_000_001)


class PartlyEmulatedCluster(MixedCluster):
    emulated = 0

    def _launch(self, node, code, words):
        if node != self.emulated:
            return super()._launch(node, code, words)
        variables = node_environment(code)
        variables["PATH"] = f"{ARM64_BIN}:{variables['PATH']}"
        return self._spawn(node, [ARM64_BIN / "python", *self._command(words)[1:]], variables)


def test_each_architecture_reads_and_decodes_what_the_other_wrote(tmp_path, pattern):
    require("etcd")
    require("arm64")
    bodies = {(node, size): pattern(size, node) for node in (0, 1) for size in SIZES}
    with PartlyEmulatedCluster(tmp_path) as cluster:
        cluster.start_all()
        assert "aarch64" in Path(f"/proc/{cluster.processes[0].pid}/exe").resolve().name
        # Clients get 503 while leaders change.
        clients = [cluster.client(node, attempts=10) for node in (0, 1)]

        def check_objects():
            for client in clients:
                for key, body in bodies.items():
                    found = client.get_object(Bucket="mixed", Key=str(key), ChecksumMode="ENABLED")
                    assert found["Body"].read() == body

        clients[1].create_bucket(Bucket="mixed")
        for key, body in bodies.items():
            clients[key[0]].put_object(
                Bucket="mixed",
                Key=str(key),
                Body=body,
                ChecksumAlgorithm="CRC64NVME",
                StorageClass="REDUCED_REDUNDANCY",  # erasure coded as 2+1
            )
        check_objects()
        cluster.kill(2)  # Every quorum now needs both architectures.
        check_objects()
        cluster.emulated = None  # The files that arm64 wrote are now opened natively.
        cluster.restart(0)
        check_objects()
