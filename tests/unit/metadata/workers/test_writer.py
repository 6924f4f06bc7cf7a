"""Commands that a worker sends to the main process."""

from __future__ import annotations

import asyncio
import typing
from contextlib import asynccontextmanager

import pytest

from objstore.metadata.state_machine.commands import (
    AnyCommand,
    CloseShard,
    Command,
    CopyVersion,
    Done,
    OpenShard,
    PutVersion,
)
from objstore.metadata.workers.writer import RemoteWriter, register_writer
from objstore.model.errors import PreconditionFailed, SlowDown, Unavailable
from objstore.model.names import BucketId
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.fakes.framed_pair import beside
from tests.kit.fakes.router_client import router_with


class Recording:
    """A writer that records commands. Without a result, the test completes their futures."""

    def __init__(self, result=None):
        self.got = []
        self.futures = asyncio.Queue()
        self._result = result

    def submit(self, partition, command):
        if isinstance(self._result, Exception):
            raise self._result
        self.got.append((partition, command))
        future = asyncio.get_running_loop().create_future()
        self.futures.put_nowait(future)
        if self._result is not None:
            future.set_result(self._result)
        return future


@asynccontextmanager
async def linked(directory, writer):
    async with beside(directory, router_with(register_writer, writer.submit)) as link:
        yield RemoteWriter(link), link


PUT = CommandKit(BucketId(bytes(16))).put(b"k")


def test_worker_can_send_every_command_type_to_the_main_process() -> None:
    """A command that is missing from the union would work only without workers."""
    assert set(typing.get_args(AnyCommand)) == {
        *Command.__subclasses__(),
        *PutVersion.__subclasses__(),
        *CopyVersion.__subclasses__(),
        *CloseShard.__subclasses__(),
    }


def test_commands_and_results_pass_unchanged_between_worker_and_main_process(tmp_path) -> None:
    """This includes inline bodies, conditions and IDs."""

    async def scenario():
        kit = CommandKit(bucket_record().bucket_id)
        upload = kit.create_upload(b"k").upload
        commands = [
            kit.make(OpenShard),
            kit.put(b"k\x00\xff", b"inline \x00 bytes", if_none_match=True),
            kit.put_extent(b"k", 1 << 40, lost=True),
            kit.delete(b"k"),
            kit.delete_version(b"k", "v" * 32, "e"),
            kit.put_part(upload, 3, 5),
            kit.complete(upload, [kit.put_part(upload, 1, 7).part]),
        ]
        writer = Recording(Done())
        async with linked(tmp_path, writer) as (remote, _):
            for number, command in enumerate(commands):
                assert await remote.submit(number, command) == Done()
        assert writer.got == list(enumerate(commands))

    asyncio.run(scenario())


def test_concurrent_commands_finish_independently_and_create_no_asyncio_tasks(tmp_path) -> None:
    async def scenario():
        writer = Recording()
        async with linked(tmp_path, writer) as (remote, link):
            tasks = asyncio.all_tasks()
            slow, cancelled, rejected, done = (remote.submit(0, PUT) for _ in range(4))
            queued = [await writer.futures.get() for _ in range(4)]
            assert asyncio.all_tasks() <= tasks
            cancelled.cancel()
            queued[1].set_result(Done())
            queued[2].set_exception(PreconditionFailed(condition="If-Match"))
            queued[3].set_result(Done())
            assert await done == Done()
            with pytest.raises(PreconditionFailed):
                await rejected
            link.close()
            with pytest.raises(Unavailable, match="outcome is unknown"):
                await slow

    asyncio.run(scenario())


def test_full_command_queue_in_the_main_process_raises_slow_down_in_the_worker(tmp_path) -> None:
    async def scenario():
        async with linked(tmp_path, Recording(SlowDown())) as (remote, _):
            with pytest.raises(SlowDown):
                await remote.submit(0, PUT)

    asyncio.run(scenario())
