"""The short way when something goes wrong: before a write is proposed it steps back, afterwards it answers."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from objstore.api.edge import Edge
from objstore.api.fast_path import FastPath, Taken
from objstore.clock import SystemClock
from objstore.metadata.state_machine.commands import Written
from objstore.model.cors import CORS_CODEC, CorsConfiguration, CorsRule
from objstore.model.errors import AccessDenied, DriveUnavailable, NoSuchBucket, SlowDown
from objstore.model.names import VersionId
from objstore.model.objects import ObjectVersion, Versioning
from objstore.s3 import rules
from objstore.s3.request import Transport
from objstore.s3.signature import Authenticator, SigningKeyCache
from objstore.service.identities import Identities, UserEntry
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.catalogues.commands import bucket_record
from tests.kit.clients.wire import rendered

BUCKET = bucket_record()
IDENTITIES = Identities(
    [UserEntry("root", "root-key", "secret", is_root=True), UserEntry("ben", "bens-key", "secret")]
)


def put(access_key="root-key", body=b"data", headers=()):
    client = RawClient("store", 80, access_key, "secret")
    call = RawCall("PUT", f"/{BUCKET.name}/key", headers=headers, body=body)
    return rendered(client.signed(call))


class Stage:
    """Stands for pipeline, registry, objects and observer, and keeps what it is told."""

    host_id = "host"
    is_draining = False
    body_bytes_max = 100
    bucket = BUCKET

    def __init__(self, fault=None):
        self.fault = fault
        self.outcome = asyncio.get_running_loop().create_future()
        self.done, self.refused, self.failed, self.answers = [], [], [], []
        self.is_disconnected = self.is_cut = False

    def path(self):
        edge = Edge(
            registry=self,
            identities=IDENTITIES,
            authenticator=Authenticator(IDENTITIES, SigningKeyCache()),
            clock=SystemClock(),
            observer=self,
        )
        return FastPath(edge, self, self)

    def known(self, name):
        return self.bucket if name == BUCKET.name else None

    def next_request_id(self):
        return "id"

    def envelope(self, request_id):
        return [(b"x-amz-request-id", request_id.encode())]

    def put(self, bucket, key, new, data, *, sha256, at):
        if self.fault is not None:
            raise self.fault
        return ObjectVersion(key, VersionId("v"), at, bucket.owner, etag="e"), self.outcome

    def request_done(self, operation, status, **_figures):
        self.done.append((operation, status))

    def request_refused(self, _operation, _request_id, status, _error):
        self.refused.append(status)

    def request_failed(self, operation, _request_id, error):
        self.failed.append((operation, error))

    def begin(self, _meaning, outcome):
        assert outcome is self.outcome
        return self

    def answer(self, status, headers, body):
        self.answers.append((status, dict(headers), body))

    def cut(self):
        self.is_cut = True


def taken(stage, data):
    path = stage.path()
    end = data.index(b"\r\n\r\n") + 4
    head = path.learn(data[:end], len(data) - end, Transport("http"))
    assert head is not None
    return path.take(data, [head], stage.begin) is Taken.YES


def story(call):
    asyncio.run(call())


@pytest.mark.parametrize("fault", [SlowDown(), ValueError("a bug")])
def test_fault_before_the_proposal_leaves_the_request_to_the_pipeline(fault):
    """Nothing has happened yet, so the usual way may try; a bug of this one is reported and fails nobody."""

    async def run():
        stage = Stage(fault)
        assert not taken(stage, put())
        assert (stage.answers, stage.done) == ([], [])
        assert [error for _, error in stage.failed] == [fault] * isinstance(fault, ValueError)

    story(run)


def test_strangers_and_draining_take_the_usual_way():
    """Who may not write here, and whoever comes while the node ends, is refused where refusals are worded."""

    async def run():
        stage = Stage()
        assert not taken(stage, put("bens-key"))
        assert not taken(stage, put(body=b"x" * 101))
        stage.is_draining = True
        assert not taken(stage, put())

    story(run)


def test_a_new_rule_holds_without_being_told_here(monkeypatch):
    """Who adds a refusal to the list need not know that requests are recognised."""

    def nobody_writes(asked):
        if asked.key == b"key" and asked.operation.name == "PutObject":
            raise AccessDenied

    async def run():
        assert taken(Stage(), put())
        monkeypatch.setattr(rules, "RULES", [*rules.RULES, nobody_writes])
        assert not taken(Stage(), put())

    story(run)


@pytest.mark.parametrize(
    ("outcome", "status", "code"),
    [
        (Written(VersionId("v"), 0, Versioning.ENABLED, 1), 200, b""),
        (NoSuchBucket(), 404, b"<Code>NoSuchBucket<"),
        (SlowDown(), 503, b"<Code>SlowDown<"),
        (DriveUnavailable("the outcome is unknown"), 503, b"<Code>ServiceUnavailable<"),
        (ValueError("a bug"), 500, b"<Code>InternalError<"),
    ],
)
def test_proposed_write_is_seen_through(outcome, status, code):
    """Once a write may happen nobody else may answer for it, and an unknown outcome is never a no."""

    async def run():
        stage = Stage()
        assert taken(stage, put())
        assert stage.answers == []
        if isinstance(outcome, Exception):
            stage.outcome.set_exception(outcome)
        else:
            stage.outcome.set_result(outcome)
        await asyncio.sleep(0)
        [(answered, headers, body)] = stage.answers
        assert answered == status
        assert code in body
        assert headers[b"Content-Length"] == b"%d" % len(body)
        assert stage.done == [("PutObject", status)]
        assert stage.refused == ([] if status == 200 else [status])

    story(run)


def test_cancelled_write_is_cut():
    """At the end of the server's patience the client must see a broken connection, not an answer."""

    async def run():
        stage = Stage()
        assert taken(stage, put())
        stage.outcome.cancel()
        await asyncio.sleep(0)
        assert stage.is_cut
        assert stage.answers == []

    story(run)


def test_answer_that_cannot_be_written_is_cut():
    """A client that is left without an answer would wait until its own patience ends."""

    async def run():
        stage = Stage()
        stage.answer = lambda *_: 1 / 0
        assert taken(stage, put())
        stage.outcome.set_result(Written(VersionId("v"), 0, Versioning.ENABLED, 1))
        await asyncio.sleep(0)
        assert stage.is_cut
        assert len(stage.failed) == 1

    story(run)


def test_a_page_of_another_origin_may_read_a_recognised_answer_as_long_as_the_rules_say_so():
    """Rules come and go between two requests that are alike: the bucket as it is now decides, and refusals tell, too."""

    async def run():
        page = "https://a.example"
        rules = CorsConfiguration((CorsRule((page,), ("PUT",)),))
        data = put(headers=(("origin", page),))
        shown = []
        for cors, result in (
            (b"", Written(VersionId("v"), 0, Versioning.ENABLED, 1)),
            (CORS_CODEC.encode(rules), Written(VersionId("v"), 0, Versioning.ENABLED, 1)),
            (CORS_CODEC.encode(rules), NoSuchBucket()),
        ):
            stage = Stage()
            stage.bucket = msgspec.structs.replace(BUCKET, cors=cors)
            assert taken(stage, data)
            if isinstance(result, Written):
                stage.outcome.set_result(result)
            else:
                stage.outcome.set_exception(result)
            await asyncio.sleep(0)
            ((status, headers, _),) = stage.answers
            shown.append((status, headers.get(b"Access-Control-Allow-Origin"), b"Vary" in headers))
        assert shown == [(200, None, False), (200, page.encode(), True), (404, page.encode(), True)]

    story(run)
