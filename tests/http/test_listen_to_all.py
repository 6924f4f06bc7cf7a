"""ListenNotification in process: the events of all buckets. `tests/clients/test_mc_trace.py` runs `mc watch` and `mc mirror`."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from objstore.api.minio import app
from objstore.service.events import listeners
from objstore.testing.raw_client import RawCall
from tests.kit.clients.minio_admin import Admin, allow, cheap_key, deny
from tests.kit.waiting import until

KINDS = ("BucketCreated", "BucketRemoved", "ObjectCreated", "ObjectRemoved")
QUERY = tuple(("events", f"s3:{kind}:*") for kind in KINDS)
PUT = "s3:ObjectCreated:Put"
LISTEN = allow("s3:ListenNotification", Resource="arn:aws:s3:::*")


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)
    monkeypatch.setattr(listeners, "_ROUND_S", 0.01)


@asynccontextmanager
async def listening(web):
    """Yield the list of events so far, and the request's task."""
    messages, events = [], []

    async def keep(message):
        messages.append(message)
        for line in message.get("body", b"").splitlines():
            for one in json.loads(line)["Records"] or ():
                path = f"{one['s3']['bucket']['name']}/{one['s3']['object']['key']}"
                events.append((one["eventName"], path))

    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(web.send(web.signed("GET", "/", QUERY), send=keep))
        await until(lambda: messages)
        assert messages[0]["status"] == 200
        yield events, task
        task.cancel()


def test_buckets_are_followed_as_they_come_and_go(run):
    async def story(web):
        await web.ask("PUT", "/box/old")
        async with listening(web) as (events, _):
            for method, path, event in (
                ("PUT", "/box/k", (PUT, "box/k")),
                ("PUT", "/new", ("s3:BucketCreated:*", "new/")),
                ("PUT", "/new/k", (PUT, "new/k")),
                ("DELETE", "/new/k", ("s3:ObjectRemoved:Delete", "new/k")),
                ("DELETE", "/new", ("s3:BucketRemoved:*", "new/")),
            ):
                assert (await web.ask(method, path)).status < 300
                await until(lambda event=event: event in events)
        assert len(set(events)) == 5

    run(story)


def test_objects_that_precede_the_feed_of_a_new_bucket_are_reported(run, monkeypatch):
    async def story(web):
        is_filled, original = asyncio.Event(), listeners._Cursor.start

        async def start_late(cursor):
            if cursor.bucket.name == "new":
                await is_filled.wait()
            await original(cursor)

        monkeypatch.setattr(listeners._Cursor, "start", start_late)
        monkeypatch.setattr(listeners, "_PAGE", 1)
        async with listening(web) as (events, _):
            await web.ask("PUT", "/new")
            for number in range(120):
                await web.ask("PUT", f"/new/{number:03}")
            is_filled.set()
            await until(lambda: len(events) > 120)
        assert events == [
            ("s3:BucketCreated:*", "new/"),
            *((PUT, f"new/{n:03}") for n in range(120)),
        ]

    run(story)


@pytest.mark.parametrize(
    "statements",
    [
        (LISTEN, deny("s3:*", Resource="arn:aws:s3:::secret")),
        ({"Effect": "Allow", "Action": "s3:*", "NotResource": "arn:aws:s3:::secret"},),
    ],
    ids=["Deny", "NotResource"],
)
def test_a_listener_sees_only_its_account_and_no_denied_bucket(run, statements):
    async def story(web):
        root = Admin(web)
        pair = (await root.iam("CreateAccount", AccountName="tenant"))["AccessKey"]
        tenant = web.as_user(pair["AccessKeyId"], pair["SecretAccessKey"])
        other = await root.user("other", allow("s3:*", Resource="arn:aws:s3:::box"))
        assert (await other.web.ask("GET", "/", QUERY)).status == 403
        assert (await web.send(RawCall("GET", "/", QUERY))).status == 403
        bob = await root.user("bob", *statements)
        async with (
            listening(bob.web) as (of_bob, task),
            listening(tenant) as (of_tenant, _),
            listening(web) as (of_root, _),
        ):
            for client, path in ((web, "/secret"), (tenant, "/theirs")):
                await client.ask("PUT", path)
                await client.ask("PUT", f"{path}/k")
            await until(lambda: {(PUT, "secret/k"), (PUT, "theirs/k")} <= set(of_root))
            await web.ask("PUT", "/box/k")
            await until(lambda: (PUT, "box/k") in of_bob and (PUT, "theirs/k") in of_tenant)
            await root("set-user-status", accessKey="bob", status="disabled")
            await task
        assert of_bob == [(PUT, "box/k")]
        assert {path for _, path in of_tenant} == {"theirs/", "theirs/k"}

    run(story)


def test_too_many_buckets_are_an_error_with_advice(run, monkeypatch):
    monkeypatch.setattr(listeners, "BUCKETS_MAX", 1)

    async def story(web):
        async with listening(web) as (events, task):
            await web.ask("PUT", "/second")
            await task
        answer = await web.ask("GET", "/", QUERY)
        assert (answer.status, events) == (400, [])
        assert "mc watch ALIAS/BUCKET" in answer.element("Message")

    run(story)


@pytest.mark.parametrize(
    ("path", "event"),
    [
        ("/", "s3:ObjectAccessed:*"),
        ("/box", "s3:ObjectAccessed:Get"),
        ("/box", "s3:Replication:*"),
        ("/box", "s3:BucketCreated:*"),
    ],
)
def test_a_listener_that_would_get_nothing_is_told_what_works(run, path, event):
    async def story(web):
        response = await web.ask("GET", path, (("events", event),))
        assert (response.status, response.code) == (400, "InvalidArgument")
        for text in (event, "--events put,delete", "mc admin trace"):
            assert text in response.element("Message")

    run(story)
