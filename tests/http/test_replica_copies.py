"""A whole node reports a catalog replica that cannot be filled."""

from __future__ import annotations

import shutil

import anyio

from objstore.metadata.replicas import partition
from objstore.metadata.replicas.transfer.image_receiver import LocalReceiver
from objstore.model.errors import DriveUnavailable
from tests.kit.clients.scrub import ScrubClient
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import until


def test_copy_that_repeats_is_a_problem_and_a_metric_until_it_succeeds(opener, monkeypatch):
    monkeypatch.setattr(partition, "RETAINED_BYTES", 1)
    monkeypatch.setattr(partition, "COMPACT_EVERY", 1)
    stage = LocalReceiver.stage

    def reject_objects(self, number, copy, piece):
        if piece is not None and piece.table == "objects":
            raise DriveUnavailable("the cable is loose")
        return stage(self, number, copy, piece)

    async def fill(directories):
        async with opener(*directories) as web:
            client = ScrubClient(web)
            await web.ask("PUT", "/box")
            for number in range(10):
                await client.put(f"key-{number}", b"data")
            await client.replicated(directories)

    async def watch(directories):
        async with opener(*directories) as web:

            async def report():
                problems = (await ScrubClient(web).call("GET", "cluster"))["problems"]
                metrics = (await web.ask("GET", "/_/metrics")).body
                stuck = float(metrics.partition(b"\nobjstore_metadata_copies_stuck ")[2].split()[0])
                return problems.get("replica-copies", ""), stuck

            text, stuck = await until(report, accept=lambda found: found[0])
            assert "times (last error: the cable is loose)" in text
            assert stuck == 1
            monkeypatch.setattr(LocalReceiver, "stage", stage)
            await until(report, accept=lambda found: found == ("", 0))
            await ScrubClient(web).replicated(directories)

    with quick_directory() as folder:
        anyio.run(fill, [folder / name for name in "abc"])
        shutil.rmtree(folder / "c")
        monkeypatch.setattr(LocalReceiver, "stage", reject_objects)
        anyio.run(watch, [folder / name for name in "abd"])
