"""The etcd client against a scripted server, for faults that are rare with a real one."""

from __future__ import annotations

import asyncio
import base64
import json
import random
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
from structlog.testing import capture_logs

from objstore.config.control_address import EtcdSettings, parse_endpoint
from objstore.etcd.client.store import EtcdControlStore
from objstore.model.errors import ControlStoreUnfit, HistoryForgotten, StorageFull, Unavailable

HANG, DROP, GARBAGE = "hang", "drop", "garbage"
VERSION = {"etcdserver": "3.5.28", "etcdcluster": "3.5.0"}
RANGE = {"header": {"cluster_id": "7", "revision": "5"}}


class Script:
    """A server: what it answers by path, and what it was asked."""

    def __init__(self, **answers):
        self.answers = {"version": VERSION, "cluster/member/list": RANGE, "kv/range": RANGE} | {
            path.replace("_", "/"): answer for path, answer in answers.items()
        }
        self.asked = []
        self.tasks = set()

    def count(self, path):
        return sum(asked == path for asked, _ in self.asked)

    async def ended(self):
        await asyncio.gather(*self.tasks)

    async def serve(self, reader, writer):
        self.tasks.add(asyncio.current_task())
        try:
            while head := await reader.readuntil(b"\r\n\r\n"):
                path = head.split()[1].decode().removeprefix("/v3").removeprefix("/")
                length = int(head.lower().partition(b"content-length: ")[2].split(b"\r\n")[0])
                body = json.loads(await reader.readexactly(length) or b"{}")
                self.asked.append((path, body | {"_head": head.decode()}))
                answer = self.answers[path]
                if callable(answer):
                    answer = answer(self)
                if answer == DROP:
                    return
                if answer == HANG:
                    await reader.read()
                if answer == GARBAGE:
                    writer.write(b"SSH-2.0\r\n\r\n")
                else:
                    self.reply(writer, path, answer)
        except (asyncio.IncompleteReadError, ConnectionError):
            return
        finally:
            writer.close()
            self.tasks.remove(asyncio.current_task())

    def reply(self, writer, path, answer):
        if path == "watch":
            lines = b"".join(json.dumps(line).encode() + b"\n" for line in answer)
            writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
            writer.write(b"%x\r\n%s\r\n" % (len(lines), lines))
            return
        status, answer = answer if isinstance(answer, tuple) else (200, answer)
        body = json.dumps(answer).encode()
        writer.write(
            b"HTTP/1.1 %d Words\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)
        )


def refusal(code, text, status=503):
    return status, {"error": text, "message": text, "code": code}


@asynccontextmanager
async def opened(*scripts, **settings):
    """Open a store on scripted servers."""
    async with AsyncExitStack() as stack:
        urls = []
        for script in scripts:
            server = await asyncio.start_server(script.serve, "127.0.0.1", 0)
            stack.callback(server.close)
            stack.push_async_callback(script.ended)
            urls.append(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        chosen = {"attempt_s": 1.0, "call_s": 60.0, "watch_retry_s": 0.0} | settings
        yield await stack.enter_async_context(
            EtcdControlStore(
                EtcdSettings(tuple(urls), key_prefix="p/", **chosen), jitter=random.Random(1)
            )
        )


@pytest.mark.parametrize("fault", [HANG, DROP, GARBAGE])
def test_write_with_an_unknown_outcome_is_not_retried_on_any_server(fault):
    """The first attempt may have succeeded. A retry could issue an epoch twice or undo a later change (trap T7)."""
    scripts = [Script(kv_put=fault), Script(kv_put=RANGE)]

    async def scenario():
        async with opened(*scripts, call_s=2.0) as store:
            with pytest.raises(Unavailable, match="unknown"):
                await store.put("a", b"1")

    asyncio.run(scenario())
    assert [script.count("kv/put") for script in scripts] == [1, 0]


@pytest.mark.parametrize(
    "fault", [HANG, DROP, GARBAGE, refusal(14, "etcdserver: no leader"), {"header": {}, "kvs": 3}]
)
def test_read_fails_over_to_the_next_server(fault):
    """Any kind of server failure causes a failover, but a malformed response does not."""
    scripts = [Script(kv_range=fault), Script()]

    async def scenario():
        async with opened(*scripts) as store:
            assert await store.revision() == 5
            assert await store.revision() == 5

    if isinstance(fault, dict):
        with pytest.raises(Unavailable):
            asyncio.run(scenario())
        return
    asyncio.run(scenario())
    assert [script.count("kv/range") for script in scripts] == [1, 2]


def test_write_goes_to_the_first_reachable_server():
    """The write was never sent to the server that hung in the version check."""
    scripts = [Script(version=HANG), Script(kv_put=RANGE)]

    async def scenario():
        async with opened(*scripts) as store:
            assert await store.put("a", b"1") == 5

    asyncio.run(scenario())
    assert [script.count("kv/put") for script in scripts] == [0, 1]


def test_etcd_server_with_an_unsupported_version_gets_no_reads_or_writes():
    """Even its reads may be wrong. The error names the remedy."""
    bad = Script(version={"etcdserver": "3.5.4"})

    async def scenario():
        async with opened(bad) as store:
            with pytest.raises(ControlStoreUnfit, match=r"install 3\.5\.6 or later.*3\.5\.4"):
                await store.get("a")
            with pytest.raises(ControlStoreUnfit):
                await store.put("a", b"1")
            with pytest.raises(ControlStoreUnfit):
                await anext(store.watch("", after_revision=0))

    asyncio.run(scenario())
    assert {path for path, _ in bad.asked} == {"version"}


def test_etcd_server_compatibility_is_checked_again_after_a_reconnect():
    """It may have been downgraded during the restart."""
    script = Script()

    async def scenario():
        async with opened(script) as store:
            await store.revision()
            await store.revision()
            assert script.count("version") == 1
            script.answers |= {"kv/range": DROP}
            with pytest.raises(Unavailable):
                await store.revision()
            script.answers |= {"version": {"etcdserver": "3.4.21"}}
            with pytest.raises(ControlStoreUnfit):
                await store.revision()

    asyncio.run(scenario())


def test_an_old_version_is_logged_once_for_all_servers(monkeypatch):
    monkeypatch.setattr("objstore.etcd.client.server_pool._reported_versions", set())
    old = {"etcdserver": "3.4.23"}

    async def scenario():
        async with opened(Script(version=old)) as one, opened(Script(version=old)) as other:
            await one.revision()
            await other.revision()

    with capture_logs() as log:
        asyncio.run(scenario())
    assert [line["event"] for line in log].count("etcd_is_old") == 1


def test_member_of_another_etcd_cluster_is_skipped():
    """A misconfigured endpoint list must not split the store."""
    other = {"header": {"cluster_id": "8"}}
    scripts = [Script(), Script(cluster_member_list=other)]

    async def scenario():
        async with opened(*scripts) as store:
            await store.revision()
            scripts[0].answers["kv/range"] = HANG
            with pytest.raises(ControlStoreUnfit, match="a different etcd cluster"):
                await store.revision()

    asyncio.run(scenario())
    assert scripts[1].count("kv/range") == 0


@pytest.mark.parametrize("code", [14, 9])
@pytest.mark.parametrize("path", ["cluster_member_list", "auth_authenticate"])
def test_requests_fail_over_from_a_non_voting_etcd_learner(path, code):
    """A learner rejects all requests until it is promoted."""
    refused = refusal(code, "etcdserver: rpc not supported for learner")
    token = {"auth_authenticate": {"token": "t"}}
    scripts = [Script(**token | {path: refused}), Script(**token, kv_put=RANGE)]

    async def scenario():
        async with opened(*scripts, user="u", password="p") as store:
            assert await store.put("a", b"1") == 5
            assert await store.revision() == 5

    asyncio.run(scenario())
    assert scripts[0].count("kv/put") == 0


def test_error_for_a_port_that_drops_http_requests_names_the_etcd_option_that_makes_it_grpc_only():
    """With --listen-client-http-urls, the usual port closes every HTTP connection."""

    async def scenario():
        async with opened(Script(version=DROP)) as store:
            with pytest.raises(Unavailable, match="listen-client-http-urls"):
                await store.get("a")

    asyncio.run(scenario())


def test_host_header_keeps_the_brackets_of_an_ipv6_address():
    assert parse_endpoint("http://[::1]:2379").authority == "[::1]:2379"
    assert parse_endpoint("https://etcd.test").authority == "etcd.test:2379"


def test_server_that_is_not_etcd_is_rejected():
    """A proxy's welcome page must not be mistaken for an empty store."""

    async def scenario():
        async with opened(Script(version=["hello"])) as store:
            with pytest.raises(ControlStoreUnfit, match="not an etcd"):
                await store.get("a")

    asyncio.run(scenario())


def test_etcd_database_over_its_quota_raises_storage_full():
    full = refusal(8, "etcdserver: mvcc: database space exceeded", 429)

    async def scenario():
        async with opened(Script(kv_put=full)) as store:
            with pytest.raises(StorageFull):
                await store.put("a", b"1")

    asyncio.run(scenario())


def test_calls_above_the_connection_limit_wait_until_their_deadline():
    """A hung etcd must not accumulate connections and callers."""
    script = Script(kv_range=HANG)

    async def scenario():
        async with opened(script, connections_max=2) as store:
            calls = [store.get("a") for _ in range(6)]
            found = await asyncio.gather(*calls, return_exceptions=True)
            assert all(isinstance(each, Unavailable) for each in found)

    asyncio.run(scenario())
    assert script.count("kv/range") <= 6


def test_expired_auth_token_is_renewed_once_and_the_rejected_write_is_retried():
    """The rejected request never ran, so it is safe to send again."""

    def put(script):
        token = script.asked[-1][1]["_head"].partition("Authorization: ")[2].split("\r\n")[0]
        return RANGE if token == "t2" else refusal(16, "etcdserver: invalid auth token", 401)

    def login(script):
        return {"token": f"t{script.count('auth/authenticate')}"}

    script = Script(kv_put=put, auth_authenticate=login)

    async def scenario():
        async with opened(script, user="u", password="p") as store:
            assert await store.put("a", b"1") == 5
            assert await store.put("a", b"1") == 5

    asyncio.run(scenario())
    assert script.count("auth/authenticate") == 2
    assert script.count("kv/put") == 3


def test_client_logs_in_if_etcd_requires_authentication_to_list_its_members():
    """A token from before a restart must not lock the node out."""

    def members(script):
        head = script.asked[-1][1]["_head"]
        if "Authorization: t2" in head:
            return RANGE
        words = "invalid auth token" if "Authorization" in head else "user name is empty"
        return refusal(16, f"etcdserver: {words}", 401)

    def login(script):
        return {"token": f"t{script.count('auth/authenticate')}"}

    script = Script(cluster_member_list=members, auth_authenticate=login)

    async def scenario():
        async with opened(script, user="u", password="p") as store:
            assert await store.revision() == 5
        async with opened(script) as store:
            with pytest.raises(Unavailable, match="user name is empty"):
                await store.revision()

    asyncio.run(scenario())
    assert script.count("auth/authenticate") == 2


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def event(key, revision):
    return {"kv": {"key": encoded(f"p/{key}"), "mod_revision": str(revision), "value": ""}}


def test_watch_delivers_events_that_arrive_together_with_the_watch_created_response():
    created = {"result": {"created": True, "header": {"revision": "9"}}}
    events = {"result": {"events": [event("a", 6), event("b", 7)]}}
    script = Script(watch=[created, events])

    async def scenario():
        async with opened(script) as store:
            changes = store.watch("", after_revision=5)
            assert [(await anext(changes)).key, (await anext(changes)).key] == ["a", "b"]
            await changes.aclose()

    asyncio.run(scenario())
    (request,) = [body["create_request"] for path, body in script.asked if path == "watch"]
    assert request["start_revision"] == 6
    assert "hasleader: true" in next(
        body["_head"] for path, body in script.asked if path == "watch"
    )


def test_watch_drops_repeated_events():
    """Some servers resend old events after they install an etcd snapshot."""
    events = {"result": {"events": [event("a", revision) for revision in (6, 7, 5, 6, 7, 8)]}}

    async def scenario():
        async with opened(Script(watch=[{"result": {"created": True}}, events])) as store:
            changes = store.watch("", after_revision=5)
            assert [(await anext(changes)).revision for _ in range(3)] == [6, 7, 8]
            await changes.aclose()

    asyncio.run(scenario())


@pytest.mark.parametrize(
    "end",
    [
        {"error": {"message": "etcdserver: no leader", "grpc_code": 14}},
        {"result": {"canceled": True, "cancel_reason": "why"}},
        {"surprise": 1},
        "not an object",
    ],
)
def test_interrupted_watch_resumes_after_its_last_change(end):
    created = {"result": {"created": True}}

    def watch(script):
        first = script.count("watch") == 1
        return [created, {"result": {"events": [event("a", 6 if first else 8)]}}, *([end] * first)]

    script = Script(watch=watch)

    async def scenario():
        async with opened(script, watch_retry_s=5.0) as store:
            changes = store.watch("", after_revision=5)
            assert [(await anext(changes)).revision for _ in range(2)] == [6, 8]
            await changes.aclose()

    asyncio.run(scenario())
    asked = [body["create_request"] for path, body in script.asked if path == "watch"]
    assert [request["start_revision"] for request in asked] == [6, 7]


def test_idle_watch_fails_over_when_its_etcd_server_loses_quorum():
    """Such a server stays silent forever. A linearizable read detects it."""
    created = {"result": {"created": True}}
    cut_off = Script(watch=[created])
    healthy = Script(watch=[created, {"result": {"events": [event("a", 6)]}}])

    async def scenario():
        async with opened(cut_off, healthy, watch_probe_s=0.05, watch_retry_s=5.0) as store:
            changes = store.watch("", after_revision=5)
            waiting = asyncio.ensure_future(anext(changes))  # noqa: TID251 - awaited below
            while not cut_off.count("kv/range"):  # noqa: ASYNC110 - the server has no event for it
                await asyncio.sleep(0)
            cut_off.answers["kv/range"] = HANG
            assert (await waiting).revision == 6
            await changes.aclose()

    asyncio.run(scenario())


def test_compaction_ends_a_watch_with_history_forgotten():
    compacted = [
        {"result": {"created": True}},
        {"result": {"canceled": True, "compact_revision": "9"}},
    ]

    async def scenario():
        async with opened(Script(watch=compacted)) as store:
            with pytest.raises(HistoryForgotten):
                await anext(store.watch("", after_revision=0))

    asyncio.run(scenario())


@pytest.mark.parametrize("url", ["", "etcd:2379", "ftp://h:1", "http://", "http://h:1/path"])
def test_malformed_endpoint_is_rejected(url):
    with pytest.raises(ValueError, match="not a valid etcd URL"):
        parse_endpoint(url)


def test_endpoint_port_defaults_to_2379():
    assert parse_endpoint("https://h").port == 2379
    assert parse_endpoint("https://h").is_tls
