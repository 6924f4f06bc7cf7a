"""Benchmark cases: the operations that a client repeats, written as scripts. Pure.

Every case is a row of `CASES`. The clients of all processes share one sequence of numbers, of which each process takes every
n-th. So no two clients write the same key, and reads cover all prepared objects in a fixed order that favors no cache.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from objstore.bench.request import OperationFailed, Request, Script
from objstore.bench.workload import STRIDE, SdkWorkload, Workload
from objstore.model.limits import KIB, MIB
from objstore.s3.signature.canonical import canonical_query, encode_component, hash_of_text

__all__ = ["CASES", "LIST_PAGE", "PART_BYTES", "Case", "Need", "Workload"]

LIST_PAGE: Final = 1_000
PART_BYTES: Final = 8 * MIB
RANGE_BYTES: Final = 64 * KIB
_RANGE_STRIDE: Final = 4_099
"""A prime that scatters the offsets of range requests over an object."""


class Need(NamedTuple):
    """Objects that must exist before a case starts."""

    group: str
    """Cases with the same group and size share their objects; empty for none."""
    is_used_up: bool = False
    """Whether each operation consumes one object."""


class Case(NamedTuple):
    """The definition of a benchmark case."""

    name: str
    meaning: str
    script: Callable[[Workload], Script]
    is_sized: bool = True
    """Whether the case runs for each size. Otherwise it uses only the smallest."""
    needs: Need = Need("")
    size_bytes_min: int = 0
    writes: bool = False
    """Whether every operation leaves a new object."""
    workload: type[Workload] = Workload


def put(load: Workload, number: int | None = None) -> Script:
    """Write the object with this number, by default the next one."""
    if number is None:
        number = next(load.numbers)
    answer = yield load.upload(number)
    answer.need(200)
    return load.size(number)


def get(load: Workload) -> Script:
    """Read a whole object and compare every byte."""
    number = load.prepared()
    expected = load.bodies.expected(number, 0, load.size(number))
    answer = yield load.request(b"GET", number, expected=expected)
    answer.need(200)
    if not answer.is_intact:
        raise OperationFailed("GET returned different data than was written")
    return answer.length


def read_range(load: Workload) -> Script:
    """Read 64 KiB (a quarter of smaller objects) from inside an object and compare every byte."""
    number = load.prepared()
    size = load.size(number)
    length = max(1, min(RANGE_BYTES, size // 4))
    start = number * STRIDE * _RANGE_STRIDE % max(1, size - length)
    line = b"range: bytes=%d-%d\r\n" % (start, start + length - 1)
    expected = load.bodies.expected(number, start, length)
    answer = yield load.request(b"GET", number, line, expected)
    answer.need(206)
    if not answer.is_intact:
        raise OperationFailed("range GET returned different data than was written")
    return answer.length


def head(load: Workload) -> Script:
    """Send a HEAD request and verify the object's size."""
    number = load.prepared()
    answer = yield load.request(b"HEAD", number)
    answer.need(200)
    if answer.content_length != b"%d" % load.size(number):
        raise OperationFailed("HEAD returned a different size than was written")
    return 0


def head_missing(load: Workload) -> Script:
    """Send a HEAD request for a key that does not exist. No object has a negative number."""
    answer = yield load.request(b"HEAD", -1 - load.prepared())
    answer.need(404)
    return 0


def delete(load: Workload, number: int | None = None) -> Script:
    """Delete the object with this number, by default the next one."""
    if number is None:
        number = next(load.numbers)
    answer = yield load.request(b"DELETE", number)
    answer.need(204)
    return 0


def list_page(load: Workload) -> Script:
    """List 1,000 keys from somewhere inside a prefix, and count them."""
    _, bucket, prefix = load.prefix.split(b"/", 2)
    starts = max(1, load.objects_count - LIST_PAGE + 1)
    start = next(load.numbers) * STRIDE % starts
    pairs = [(b"list-type", b"2"), (b"prefix", encode_component(prefix))]
    if start:
        pairs.append((b"start-after", encode_component(b"%b%09d" % (prefix, start - 1))))
    answer = yield Request(b"GET", b"/" + bucket, canonical_query(pairs))
    answer.need(200)
    found = answer.body.count(b"<Key>")
    if found != min(LIST_PAGE, load.objects_count):
        raise OperationFailed(f"LIST returned {found} keys")
    return 0


_Mix = tuple[Callable[[Workload], Script], ...]
_MIX: Final[_Mix] = (get, head, get, get, put, head, get, head, get, delete)
_SDK_MIX: Final[_Mix] = (get, head, read_range, get, put, head_missing, get, head, get, delete)


def mixed(load: Workload, mix: _Mix = _MIX) -> Script:
    """Perform one operation of a mix. Deletes remove objects that this process wrote."""
    # The mix follows this process's counter. The shared numbers advance in steps of n, so they would skip parts of it.
    script = mix[next(load.turns) % len(mix)]
    if script is delete and load.written:
        return (yield from delete(load, load.written.pop()))
    if script in (put, delete):  # With nothing to delete, a delete becomes a write.
        new_number = load.objects_count + next(load.numbers)
        moved_bytes = yield from put(load, new_number)
        load.written.append(new_number)
        return moved_bytes
    return (yield from script(load))


def multipart(load: Workload) -> Script:
    """Perform a multipart upload with sequential 8 MiB parts."""
    number = next(load.numbers)
    path = load.path(number)
    bodies = load.bodies
    created = yield Request(b"POST", path, b"uploads=")
    created.need(200)
    upload = encode_component(created.element(b"UploadId").encode())
    etags: list[bytes] = []
    for start in range(0, bodies.size_bytes, PART_BYTES):
        length = min(PART_BYTES, bodies.size_bytes - start)
        answer = yield Request(
            b"PUT",
            path,
            b"partNumber=%d&uploadId=%b" % (len(etags) + 1, upload),
            bodies.window(number, start, length),
            bodies.hash_of(number, start, length),
        )
        answer.need(200)
        etags.append(answer.etag)
    completed = yield complete_request(path, upload, etags)
    completed.need(200)
    if b"<Error>" in completed.body:
        raise OperationFailed(
            f"CompleteMultipartUpload failed after status 200: {completed.element(b'Code')}"
        )
    return bodies.size_bytes


def complete_request(path: bytes, upload: bytes, etags: list[bytes]) -> Request:
    """Return the CompleteMultipartUpload request for an upload ID and the ETags of its parts, in order."""
    parts = b"".join(
        b"<Part><PartNumber>%d</PartNumber><ETag>%b</ETag></Part>" % part
        for part in enumerate(etags, start=1)
    )
    body = b"<CompleteMultipartUpload>%b</CompleteMultipartUpload>" % parts
    return Request(b"POST", path, b"uploadId=" + upload, body, hash_of_text(body))


_OBJECTS = Need("objects")

CASES: Final[dict[str, Case]] = {
    case.name: case
    for case in (
        Case(
            "sdk",
            "a mix of requests like those of applications that use an AWS SDK",
            partial(mixed, mix=_SDK_MIX),
            needs=Need("sdk"),
            workload=SdkWorkload,
        ),
        Case("put", "write new objects", put, writes=True),
        Case("get", "read whole objects", get, needs=_OBJECTS),
        Case("range", "read 64 KiB from inside an object", read_range, needs=_OBJECTS),
        Case("head", "read object metadata", head, is_sized=False, needs=_OBJECTS),
        Case("list", "list 1,000 keys", list_page, is_sized=False, needs=Need("list")),
        Case("mixed", "GET, HEAD, PUT and DELETE in the ratio 5:3:1:1", mixed, needs=Need("mixed")),
        Case(
            "delete",
            "delete objects",
            delete,
            is_sized=False,
            needs=Need("delete", is_used_up=True),
        ),
        Case(
            "multipart",
            "upload 8 MiB parts sequentially",
            multipart,
            size_bytes_min=5 * MIB,
            writes=True,
        ),
    )
}
"""All cases by name, in the order in which they run."""
