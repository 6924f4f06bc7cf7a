"""A whole node with little memory, and real connections of slow, greedy and impatient clients."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hashlib
import json
import random
import re
import socket

import pytest
import uvloop

from objstore.model.limits import KIB, MIB
from objstore.scheduling.memory import BUDGET, Use
from objstore.scheduling.ticket import Ticket
from objstore.server.http.listener import Listener
from objstore.server.process.memory_plan import plan_memory
from objstore.service.object_data.spool import Spool
from tests.kit.clients.iam import Iam
from tests.kit.clients.wire import rendered
from tests.kit.contents import letters
from tests.kit.waiting import until

DATA = random.Random(1).randbytes(9 * MIB)
SSE = (("x-amz-server-side-encryption", "AES256"),)
FULL_ACCESS = "arn:aws:iam::aws:policy/AmazonS3FullAccess"


class Server:
    def __init__(self, web, listener, address):
        self.web, self.listener, self.address = web, listener, address
        self.scheduler = web.node.app.s3.scheduler
        self.writers = []

    async def send(self, request):
        """Open a connection with a small receive buffer, and send some bytes."""
        link = socket.socket()
        link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * KIB)
        link.setblocking(False)
        await asyncio.get_running_loop().sock_connect(link, self.address)
        reader, writer = await asyncio.open_connection(sock=link)
        self.writers.append(writer)
        writer.write(request)
        return reader, writer

    async def ask(self, call):
        return await response((await self.send(rendered(call)))[0])

    @contextlib.asynccontextmanager
    async def busy(self, tenant, *, is_large):
        """Keep a lane at its limit, as the tenant's other requests would."""
        ticket = Ticket(self.scheduler, tenant, None, is_large=is_large)
        await ticket.begin(1.0)
        ticket.charge(-1.0)
        ticket.step_started_at += 3600
        yield ticket.lane
        ticket.close()

    @contextlib.asynccontextmanager
    async def without_memory(self):
        hold = self.scheduler.memory.hold("others", Use.CLIENT)
        hold.resize(self.scheduler.memory.total_bytes)
        yield
        hold.release()


async def response(reader):
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    length = re.search(rb"content-length: (\d+)", head)
    return int(head[9:12]), await reader.readexactly(int(length[1]) if length else 0)


@pytest.fixture
def serve(tmp_path, opener, settings_of, monkeypatch):
    monkeypatch.setattr("objstore.server.process.memory_plan.memory_limit", lambda: 256 * MIB)

    async def main(story, directories, connections_max):
        settings = settings_of()
        BUDGET.set(plan_memory(settings))
        async with opener(*(tmp_path / f"d{number}" for number in range(directories))) as web:
            listener = Listener(web.node.app, settings.listen)
            listener.dispatch = lambda connection: listener.adopt(connection, connections_max)
            bound = socket.create_server(("127.0.0.1", 0))
            await listener.start([bound])
            server = Server(web, listener, bound.getsockname())
            try:
                await story(server)
            finally:
                for writer in server.writers:
                    writer.transport.abort()
            await until(lambda: not listener.requests and not listener.connections)
            await until(lambda: server.scheduler.memory.used_bytes == 0)
            await listener.drain(0)

    return lambda story, directories=1, connections_max=1000: uvloop.run(
        main(story, directories, connections_max)
    )


async def new_user(web, name):
    """Return a client of a new user, and the name of its tenant."""
    keys = await Iam(web).make(name, FULL_ACCESS)
    return web.as_user(*keys), keys[0], web.node.app.s3._identities.caller_of(keys[0]).tenant


@pytest.mark.parametrize(("directories", "headers"), [(1, ()), (1, SSE), (4, ())])
def test_slow_uploads_hold_up_nobody_and_are_stored_whole(serve, directories, headers):
    async def story(server):
        web, memory, slow = server.web, server.scheduler.memory, []
        for number in range(12):
            request = rendered(web.signed("PUT", f"/box/slow-{number}", (), headers, DATA))
            slow.append((*await server.send(request[: -8 * MIB]), request[-8 * MIB :]))
        await until(lambda: server.listener.requests == len(slow) and server.scheduler.is_spooling)
        assert (await server.ask(web.signed("PUT", "/box/fast", (), headers, DATA)))[0] == 200
        assert memory.used_bytes < memory.total_bytes
        for reader, writer, rest in slow[::-4]:
            writer.write(rest)
            assert (await response(reader))[0] == 200
        for key in ("fast", "slow-11", "slow-7", "slow-3"):
            assert (await web.ask("GET", f"/box/{key}")).body == DATA
        assert (await web.ask("HEAD", "/box/slow-0")).status == 404

    serve(story, directories)


def batch_deletion(user):
    keys = "".join(f"<Object><Key>old/{number}</Key></Object>" for number in range(40))
    document = f"<Delete>{keys}</Delete>".encode()
    md5 = (("content-md5", base64.b64encode(hashlib.md5(document).digest()).decode()),)
    return rendered(user.signed("POST", "/box", [("delete", "")], md5, document))


async def compress(web):
    assert (await web.ask("PUT", "/_/api/v1/compression", body=b'{"mode": "on"}')).status == 200


@pytest.mark.parametrize("headers", [(), SSE], ids=["spooled", "encrypted"])
def test_a_slow_compressed_upload_takes_no_server_memory_while_it_waits(
    serve, monkeypatch, headers
):
    """Its first block needs more than a block of input."""
    text, spooled, append = letters(MIB) * 6, [], Spool.append

    async def story(server):
        web, memory = server.web, server.scheduler.memory
        await compress(web)
        others = memory.hold("others", Use.SPARE)
        others.resize(memory.total_bytes // 3)
        request = rendered(web.signed("PUT", "/box/slow", (), headers, text))
        reader, writer = await server.send(request[:-KIB])
        await until(lambda: sum(spooled) > MIB)
        assert memory.used_bytes - others.size < 2 * MIB
        writer.write(request[-KIB:])
        assert (await response(reader))[0] == 200
        others.release()
        assert (await web.ask("GET", "/box/slow")).body == text

    async def measure(spool, data):
        spooled.append(len(data))
        return await append(spool, data)

    monkeypatch.setattr(Spool, "append", measure)
    serve(story)


@pytest.mark.parametrize(("directories", "headers"), [(1, ()), (4, SSE)])
def test_paused_downloads_give_their_memory_back_and_resume(serve, directories, headers):
    async def story(server):
        web, text, readers = server.web, letters(MIB) * 6 + DATA[:MIB], []
        await compress(web)
        await web.ask("PUT", "/box/log", (), headers, text)
        for start in range(server.scheduler.memory.total_bytes // MIB + 20):
            call = web.signed("GET", "/box/log", (), (("range", f"bytes={start}-"),))
            readers.append((await server.send(rendered(call)))[0])
            assert (await readers[-1].readuntil(b"\r\n\r\n"))[9:12] == b"206"
        assert (await server.ask(web.signed("PUT", "/box/log", body=DATA)))[0] == 200
        for start in range(0, len(readers), 15):
            assert await readers[start].readexactly(len(text) - start) == text[start:]

    serve(story, directories)


def test_a_deny_that_is_added_during_the_wait_covers_the_keys_of_a_batch(serve):
    async def story(server):
        web = server.web
        user, _, tenant = await new_user(web, "job")
        await web.ask("PUT", "/box/old/1", body=b"x")
        deny = {"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::box/old/1"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [deny]})
        async with server.busy(tenant, is_large=True) as lane:
            reader, _ = await server.send(batch_deletion(user))
            await until(lambda: lane.queue)
            await Iam(web).do(
                "PutUserPolicy", UserName="job", PolicyName="p", PolicyDocument=policy
            )
            await asyncio.sleep(0.3)
        assert (await response(reader))[1].count(b"AccessDenied") == 1
        assert (await web.ask("HEAD", "/box/old/1")).status == 200

    serve(story)


def test_stalled_downloads_leave_memory_and_connections_for_others(serve):
    async def story(server):
        web, memory = server.web, server.scheduler.memory
        other, _, _ = await new_user(web, "website")
        await web.ask("PUT", "/box/film", body=DATA)
        request, statuses = rendered(web.signed("GET", "/box/film")), []
        for _ in range(105):
            reader, _ = await server.send(request)
            statuses.append(int((await reader.readline())[9:12]))
            if statuses[-1] == 503:
                server.writers.pop().transport.abort()
        assert statuses == [200] * 95 + [503] * 10
        assert memory.used_bytes < memory.total_bytes
        assert await server.ask(other.signed("GET", "/box/film")) == (200, DATA)
        assert (await server.ask(other.signed("PUT", "/box/photo", body=DATA)))[0] == 200
        probe, _ = await server.send(b"GET /_/health/live HTTP/1.1\r\nHost: h\r\n\r\n")
        assert (await response(probe))[0] == 200

    serve(story, connections_max=100)


@pytest.mark.parametrize("wait", ["first turn", "large turn", "memory"])
def test_a_key_that_is_revoked_during_the_wait_is_refused(serve, wait):
    async def story(server):
        web = server.web
        user, key, tenant = await new_user(web, "job")
        await web.ask("PUT", "/box/film", body=DATA[:MIB])
        call = user.signed("PUT", "/box/late", body=DATA[: 20 * KIB])
        blocker = server.busy(tenant, is_large=wait == "large turn")
        if wait == "large turn":
            call = user.signed("GET", "/box/film")
        if wait == "memory":
            blocker = server.without_memory()
        async with blocker:
            reader, _ = await server.send(rendered(call))
            await until(lambda: server.scheduler._waiting_lanes or server.scheduler.memory.waiting)
            await Iam(web).do("DeleteAccessKey", UserName="job", AccessKeyId=key)
            await asyncio.sleep(0.3)
        assert (await response(reader))[0] == 403
        assert (await web.ask("HEAD", "/box/late")).status == 404

    serve(story)


@pytest.mark.parametrize("is_copy", [False, True])
def test_a_deny_that_is_added_while_a_read_waits_for_memory_applies(serve, is_copy):
    async def story(server):
        web, memory = server.web, server.scheduler.memory
        user, _, _ = await new_user(web, "job")
        await web.ask("PUT", "/box/film", body=DATA)
        deny = {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [deny]})
        copy = user.signed("PUT", "/box/copy", (), (("x-amz-copy-source", "/box/film"), *SSE))
        (others := memory.hold("others", Use.READ)).resize(memory.total_bytes)
        reader, _ = await server.send(
            rendered(copy if is_copy else user.signed("GET", "/box/film"))
        )
        await until(lambda: any(use is Use.READ for _, use in memory.waiting))
        await Iam(web).do("PutUserPolicy", UserName="job", PolicyName="p", PolicyDocument=policy)
        await asyncio.sleep(0.3)
        others.release()
        assert (await response(reader))[0] == 403

    serve(story)


def test_a_download_that_has_waited_gets_the_object_that_replaced_its_own(serve):
    async def story(server):
        web = server.web
        user, _, tenant = await new_user(web, "job")
        upload = [
            ("uploadId", (await web.ask("POST", "/box/k", [("uploads", "")])).element("UploadId"))
        ]
        part = await web.ask("PUT", "/box/k", [("partNumber", "1"), *upload], body=DATA[:MIB])
        parts = f"<Part><PartNumber>1</PartNumber><ETag>{part.headers['etag']}</ETag></Part>"
        document = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        assert (await web.ask("POST", "/box/k", upload, body=document)).status == 200
        async with server.busy(tenant, is_large=True) as lane:
            reader, _ = await server.send(rendered(user.signed("GET", "/box/k")))
            await until(lambda: lane.queue)
            await web.ask("PUT", "/box/k", body=b"new")
            await asyncio.sleep(0.3)
        assert await response(reader) == (200, b"new")

    serve(story)


def test_large_requests_wait_while_small_ones_pass_and_abandoned_ones_are_dropped(serve):
    async def story(server):
        web = server.web
        user, _, tenant = await new_user(web, "job")
        for number in range(40):
            await user.ask("PUT", f"/box/old/{number}", body=b"x")
        async with server.busy(tenant, is_large=True) as lane:
            _, deleting = await server.send(batch_deletion(user))
            await until(lambda: lane.queue)
            listing, _ = await server.send(rendered(user.signed("GET", "/box")))
            await until(lambda: len(lane.queue) == 2)
            assert await server.ask(user.signed("GET", "/box/old/1")) == (200, b"x")
            _, short = await server.ask(user.signed("GET", "/box", [("prefix", "old/1")]))
            assert short.count(b"<Key>") == 11
            deleting.transport.abort()
            await until(lambda: len(lane.queue) == 1)
        assert (await response(listing))[1].count(b"<Key>") == 40

    serve(story)
