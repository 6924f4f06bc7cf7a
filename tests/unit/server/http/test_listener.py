"""Binding ports: both families, one port, and plain words when it fails."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
import ssl

import pytest
import uvloop

from objstore.config.addresses import Address
from objstore.config.settings import ListenSettings
from objstore.config.sockets import bind
from objstore.model.startup import StartupError
from objstore.server.http.listener import Listener
from objstore.server.http.tls import load_tls
from tests.kit.clients.certificates import make_certificates


def test_taken_port_is_told_with_the_next_step() -> None:
    """The most common failed start of all."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(StartupError) as refusal:
            bind(Address("127.0.0.1", port))
    assert f"cannot listen on 127.0.0.1:{port}: address already in use" in str(refusal.value)
    assert "--address" in refusal.value.next_step


def test_a_port_for_root_is_told_with_the_next_step(monkeypatch) -> None:
    """`--address 0.0.0.0:443` as an ordinary user: another address of the machine does not help."""

    def refuse(*_) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(socket.socket, "bind", refuse)
    with pytest.raises(StartupError, match="permission denied") as refusal:
        bind(Address("127.0.0.1", 443))
    assert "below 1024" in refusal.value.next_step


def test_unknown_host_is_told(monkeypatch) -> None:
    """A typing error in a name must not look like a taken port."""

    def find_nothing(*_, **__) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", find_nothing)
    with pytest.raises(StartupError, match="cannot resolve the host of"):
        bind(Address("no such host", 0))


def test_a_machine_without_ipv6_listens_on_what_it_has(monkeypatch) -> None:
    """Docker writes `::1 localhost` into containers that have no such address; only who asks for it alone is refused."""
    six = (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("::1", 0, 0, 0))
    four = (socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 0))
    make = socket.socket

    def without_ipv6(family=-1, *how, **more):
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return make(family, *how, **more)

    monkeypatch.setattr(socket, "socket", without_ipv6)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [six, four])
    (bound,) = bind(Address("localhost", 0))
    with bound:
        assert bound.getsockname()[0] == "127.0.0.1"
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [six])
    with pytest.raises(StartupError, match="not supported"):
        bind(Address("::1", 0))


@pytest.mark.parametrize("host", ["", "::"])
def test_all_addresses_are_those_of_both_families(host) -> None:
    """`[::]:9000` took IPv6 alone: the address that the banner shows was refused, and containers stayed unhealthy."""
    sockets = bind(Address(host, 0))
    with contextlib.ExitStack() as stack:
        for opened in sockets:
            stack.enter_context(opened)
        port = sockets[0].getsockname()[1]
        socket.create_connection(("127.0.0.1", port), timeout=600).close()


def test_of_two_servers_that_start_together_one_is_refused() -> None:
    """Both can bind the port; the second would learn that it is taken after it has opened its directories, or never."""
    (first,) = bind(Address("127.0.0.1", 0))
    with first, pytest.raises(StartupError, match="in use"):
        bind(Address(*first.getsockname()))


def test_connection_is_served_without_delay_of_small_packets() -> None:
    """Nagle's algorithm and delayed acknowledgements together cost 40 ms a request."""
    options: list[int] = []

    async def app(scope, receive, send) -> None:
        await send(
            {"type": "http.response.start", "status": 200, "headers": [(b"Content-Length", b"2")]}
        )
        await send({"type": "http.response.body", "body": b"ok"})

    async def scenario() -> bytes:
        listener = Listener(app, ListenSettings())
        (bound,) = bind(Address("127.0.0.1", 0))
        where = bound.getsockname()
        await listener.start([bound])
        reader, writer = await asyncio.open_connection(*where)
        writer.write(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n")
        answer = await reader.readuntil(b"ok")
        (connection,) = listener._connections()
        options.append(
            connection.transport.get_extra_info("socket").getsockopt(
                socket.IPPROTO_TCP, socket.TCP_NODELAY
            )
        )
        assert listener.connections == 1
        assert await listener.drain(1) == 0
        assert await reader.read() == b""
        writer.close()
        return answer

    answer = asyncio.run(scenario())
    assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
    assert options[0] != 0


def test_silent_connections_do_not_use_up_all_files(tmp_path) -> None:
    """With TLS a connection counts from the beginning, not from the end of a handshake that may never come."""
    certificates = make_certificates(tmp_path)
    limits = ListenSettings(connections_max=3)

    async def scenario() -> None:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(certificates.cert, certificates.key)
        listener = Listener(None, limits, tls=context)
        (bound,) = bind(Address("127.0.0.1", 0))
        where = bound.getsockname()
        await listener.start([bound])
        silent = [await asyncio.open_connection(*where) for _ in range(5)]
        for reader, _ in silent[:2]:
            async with asyncio.timeout(600):
                assert await reader.read() == b"", "the oldest make room"
        assert listener.connections == limits.connections_max
        assert await listener.drain(1) == 0
        for _, writer in silent:
            writer.close()

    asyncio.run(scenario())


def test_http_on_a_port_with_tls_is_told_so(tmp_path) -> None:
    """A forgotten `s` in an endpoint looked like a server that is down: the connection ended without a word."""
    certificates = make_certificates(tmp_path)

    async def app(_scope, _receive, send) -> None:
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body", "body": b""})

    async def ask(where, request, **how) -> bytes:
        reader, writer = await asyncio.open_connection(*where, **how)
        writer.write(request)
        async with asyncio.timeout(600):
            answer = await reader.read()
        writer.close()
        return answer

    async def scenario() -> None:
        listener = Listener(
            app, ListenSettings(), tls=load_tls(certificates.cert, certificates.key)
        )
        (bound,) = bind(Address("127.0.0.1", 0))
        where = bound.getsockname()
        await listener.start([bound])
        head = b" /b/k HTTP/1.1\r\nHost: h\r\nContent-Length: 200000\r\n\r\n"
        for method, body in ((b"GET", b"https://"), (b"PUT", b"https://"), (b"HEAD", b"")):
            answer = await ask(where, method + head + b"x" * 200_000)
            assert answer.startswith(b"HTTP/1.1 400 ")
            assert body in answer.partition(b"\r\n\r\n")[2]
        trusting = ssl.create_default_context(cafile=certificates.authority)
        request = b"GET / HTTP/1.0\r\nHost: h\r\n\r\n"
        answer = await ask(where, request, ssl=trusting, server_hostname="localhost")
        assert answer.startswith(b"HTTP/1.1 204 ")
        assert await listener.drain(1) == 0

    uvloop.run(scenario())


@pytest.mark.parametrize("is_tls", [False, True])
@pytest.mark.parametrize("is_in_flight", [False, True])
@pytest.mark.parametrize("size", [2, 64_000])
def test_drain_sends_every_response_and_does_not_wait_for_the_client_to_close(
    tls_files, is_tls, is_in_flight, size
) -> None:
    """The longer response is complete for the application while most of it is still in the server's send buffers."""
    body = b"x" * size

    async def scenario() -> None:
        has_begun, may_respond = asyncio.Event(), asyncio.Event()

        async def app(_scope, _receive, send) -> None:
            has_begun.set()
            await may_respond.wait()
            headers = [(b"Content-Length", b"%d" % size)]
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            await send({"type": "http.response.body", "body": body})

        tls = load_tls(tls_files.cert, tls_files.key) if is_tls else None
        listener = Listener(app, ListenSettings(), tls=tls)
        (bound,) = bind(Address("127.0.0.1", 0))
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
        await listener.start([bound])
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
        client.settimeout(60)
        if is_tls:
            context = ssl.create_default_context(cafile=tls_files.authority)
            client = context.wrap_socket(client, server_hostname="127.0.0.1")
        with client, client.makefile("rb") as stream:
            await asyncio.to_thread(client.connect, bound.getsockname())
            client.sendall(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n")
            await has_begun.wait()
            if not is_in_flight:
                may_respond.set()
                while listener.requests:  # noqa: ASYNC110 - no event marks the end of a request
                    await asyncio.sleep(0.01)
            draining = asyncio.get_running_loop().create_task(listener.drain(600))
            await asyncio.sleep(0)
            may_respond.set()
            await asyncio.wait([draining], timeout=0.05)  # A drain that aborts does so by now.
            received = await asyncio.to_thread(stream.read)
            assert received.partition(b"\r\n\r\n")[2] == body
            assert await asyncio.wait_for(draining, 120) == 0

    uvloop.run(scenario())
