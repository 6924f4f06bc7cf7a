"""The fast path for repeated requests: plain reads and writes of small objects, from request bytes to response bytes.

A request head that differs from an earlier one only in key, time and signature (`objstore.s3.repeated_head`) needs no parsing,
routing or decoding, and an object stored inline in the catalog needs no waiting. The remaining steps are the signature, the
rules, the catalog and the digests. Each uses the same code as the pipeline.

A head is learned after the pipeline reports that a request with it succeeded. Both paths apply the same list of checks
(`objstore.s3.rules`), so a rule added there also holds here.

The fast path serves only requests that succeed. `take` returns any other request before it has had an effect, and the pipeline
serves it. The exception is a write that has already been proposed: it is completed here, whatever its outcome.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from enum import Enum
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from objstore.api.edge import Edge
from objstore.api.pipeline import Pipeline
from objstore.metadata.state_machine.commands import CommandResult, Written
from objstore.model.errors import InvariantError, NoSuchBucket, ObjstoreError
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.access import may_read_tags
from objstore.s3.acl import takes_acls
from objstore.s3.auth_context import AuthorizationContext, FactAway, Signed
from objstore.s3.cors import shared_headers
from objstore.s3.errors import error_reply
from objstore.s3.outputs import PutObjectOutput
from objstore.s3.repeated_head import Meaning, Recognised, RepeatedHead, learn
from objstore.s3.reply import HeaderPairs, Reply
from objstore.s3.request import Transport
from objstore.s3.rules import judge
from objstore.s3.signature import Mechanism
from objstore.service.fast_path import FastObjectService
from objstore.service.ports import Buffer
from objstore.service.versions import written_id

__all__ = ["Answering", "FastPath", "Taken"]

_HEAD_END: Final = b"\r\n\r\n"
_SHARED_MAX: Final = 256
_SIGNED: Final = Signed(Mechanism.V4_HEADER)


class Answering(Protocol):
    """The connection's interface for sending the complete response to one request in a single call."""

    @property
    def is_disconnected(self) -> bool:
        """Whether nobody waits for the answer any more."""
        ...

    def answer(self, status: int, headers: HeaderPairs, body: Buffer) -> None:
        """Send a whole answer."""
        ...

    def cut(self) -> None:
        """End the connection without an answer."""
        ...


Begin = Callable[[Meaning, "asyncio.Future[Any] | None"], Answering]
"""Begins a request on a connection; one that has to wait says for what."""


class Taken(Enum):
    """What became of a request that was shown to the short way."""

    YES = "answered, or about to be"
    NO = "not recognised"
    IN_VAIN = "recognised, and yet one for the pipeline"


class _Case(NamedTuple):
    """A recognised request."""

    meaning: Meaning
    found: Recognised
    bucket: BucketRecord
    now: Instant
    started_s: float
    body_bytes: int


class FastPath:
    """Answers recognised requests of one process."""

    def __init__(self, edge: Edge, pipeline: Pipeline, objects: FastObjectService) -> None:
        self._pipeline = pipeline
        self._objects = objects
        self._registry = edge.registry
        self._identities = edge.identities
        self._authenticator = edge.authenticator
        self._clock = edge.clock
        self._observer = edge.observer
        self._names = edge.names
        self._default_cors = edge.default_cors
        self._shared: dict[tuple[object, ...], RepeatedHead] = {}
        """Clients of one kind send heads of one shape: the processor's caches hold one of them, not one for each connection."""
        self.taken_count = 0
        """Requests that went this way since the start."""

    def learn(
        self, head_bytes: bytes, body_bytes: int, transport: Transport
    ) -> RepeatedHead | None:
        """Read the head of a request that the pipeline calls repeatable, so that the next one like it is recognised."""
        try:
            head = learn(
                head_bytes,
                body_bytes=body_bytes,
                transport=transport,
                authenticator=self._authenticator,
                names=self._names,
                now=self._clock.now(),
            )
        except Exception as error:  # noqa: BLE001 - as in `take`
            self._observer.request_failed("", "", error)
            return None
        if head is None:
            return None
        if len(self._shared) >= _SHARED_MAX:
            self._shared.clear()
        return self._shared.setdefault(head.shape, head)

    def take(self, data: bytes, heads: Sequence[RepeatedHead], begin: Begin) -> Taken:
        """Answer a request that came as a whole, if it has one of these heads."""
        started_s = self._clock.monotonic_s()
        now = self._clock.now()
        end = data.find(_HEAD_END) + len(_HEAD_END)
        try:
            for head in heads:
                found = head.recognise(data, end, now=now)
                if found is not None:
                    break
            else:
                return Taken.NO
            bucket = self._registry.known(head.bucket)
            if bucket is None or self._pipeline.is_draining:
                return Taken.IN_VAIN
            case = _Case(head.meaning, found, bucket, now, started_s, len(data) - end)
            caller = self._identities.caller_of(head.meaning.access_key)
            meaning = head.meaning
            asked = AuthorizationContext(
                caller, meaning.operation, bucket, found.key, meaning.request, now, _SIGNED
            )
            judge(asked)
            is_put = head.meaning.request.method == "PUT"
            if is_put and takes_acls(bucket) and caller.identity.canonical_id != bucket.owner:
                return Taken.IN_VAIN  # the object may be its writer's
            is_taken = (
                self._put(case, data[end:], begin) if is_put else self._read(case, asked, begin)
            )
        except (ObjstoreError, FactAway):
            return Taken.IN_VAIN
        except Exception as error:  # noqa: BLE001 - a fault of this way must not become one of the request
            self._observer.request_failed(head.meaning.operation.name, "", error)
            return Taken.IN_VAIN
        return Taken.YES if is_taken else Taken.IN_VAIN

    def _read(self, case: _Case, asked: AuthorizationContext, begin: Begin) -> bool:
        meaning = case.meaning
        output = self._objects.find(
            case.bucket,
            case.found.key,
            wants_checksum=meaning.typed.wants_checksum,
            now=case.now,
        )
        if output is None:
            return False
        if output.version.tags and not may_read_tags(asked, case.bucket, output.version):
            return False  # the pipeline leaves out the number of tags
        content = self._objects.content(output.version) if meaning.request.method == "GET" else b""
        if content is None:
            return False
        reply = _encode(meaning, output)
        self._answer(case, begin(meaning, None), reply, content, self._pipeline.next_request_id())
        return True

    def _put(self, case: _Case, data: bytes, begin: Begin) -> bool:
        if len(data) > self._objects.body_bytes_max:
            return False
        proposed = self._objects.put(
            case.bucket,
            case.found.key,
            case.meaning.typed.new,
            data,
            sha256=case.found.sha256,
            at=case.now,
        )
        if proposed is None:
            return False
        version, outcome = proposed
        exchange = begin(case.meaning, outcome)
        outcome.add_done_callback(partial(self._written, case, exchange, version))
        return True

    def _written(
        self,
        case: _Case,
        exchange: Answering,
        version: ObjectVersion,
        outcome: asyncio.Future[CommandResult],
    ) -> None:
        """Answer a write whose outcome is known."""
        if outcome.cancelled():
            exchange.cut()
            return
        request_id = self._pipeline.next_request_id()
        try:
            reply = self._put_reply(case, version, outcome.result())
        except Exception as error:  # noqa: BLE001 - turned into an answer, as the pipeline does
            reply = self._refusal(case, error, request_id)
        self._answer(case, exchange, reply, reply.body, request_id)

    def _put_reply(self, case: _Case, version: ObjectVersion, result: CommandResult) -> Reply:
        if not isinstance(result, Written):
            raise InvariantError("unexpected result of a put command")
        shown = written_id(result.versioning, result.version_id)
        return _encode(case.meaning, PutObjectOutput(version.etag, version.checksum, shown))

    def _refusal(self, case: _Case, error: Exception, request_id: str) -> Reply:
        if isinstance(error, NoSuchBucket):
            error = NoSuchBucket(bucket_name=case.bucket.name)
        elif not isinstance(error, ObjstoreError) or isinstance(error, InvariantError):
            self._observer.request_failed(case.meaning.operation.name, request_id, error)
            error = InvariantError("internal error")
        prefix = case.meaning.request.raw.raw_path
        raw_path = prefix[: len(prefix) - len(case.meaning.request.key or b"")] + case.found.key
        reply = error_reply(
            error,
            resource=raw_path.decode("latin-1"),
            request_id=request_id,
            host_id=self._pipeline.host_id,
            is_head=False,
        )
        name = case.meaning.operation.name
        self._observer.request_refused(name, request_id, reply.status, error)
        return reply

    def _answer(
        self, case: _Case, exchange: Answering, reply: Reply, content: Buffer, request_id: str
    ) -> None:
        self.taken_count += 1
        length = len(content) if reply.content_length is None else reply.content_length
        headers = [*reply.headers, *self._pipeline.envelope(request_id)]
        if rules := case.bucket.cors or self._default_cors:
            request = case.meaning.request
            headers += shared_headers(rules, request.method, request.headers)
        headers.append((b"Content-Length", b"%d" % length))
        if not exchange.is_disconnected:
            try:
                exchange.answer(reply.status, headers, content)
            except Exception as error:  # noqa: BLE001 - whatever it is, the client must not wait for ever
                self._observer.request_failed(case.meaning.operation.name, request_id, error)
                exchange.cut()
        self._observer.request_done(
            case.meaning.operation.name,
            reply.status,
            seconds=self._clock.monotonic_s() - case.started_s,
            bytes_in=case.body_bytes,
            bytes_out=len(content),
            request_id=request_id,
        )


def _encode(meaning: Meaning, output: Any) -> Reply:
    encode = meaning.operation.encode
    if encode is None:
        raise InvariantError("an operation with a handler has no encoder")
    return encode(output, meaning.request)
